//! Runs the fuzz target without libFuzzer in every test run, on seeded mutations of its corpus.

use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

// Makes `libfuzzer_sys::fuzz_target!` in the target's source resolve to the macro below.
extern crate self as libfuzzer_sys;

/// Turns the fuzz target into an ordinary function.
#[macro_export]
macro_rules! fuzz_target {
    (|$body:ident: &[u8]| $run:block) => {
        pub fn run($body: &[u8]) $run
    };
}

#[allow(
    unused_attributes,
    reason = "as a program of its own it has no main function"
)]
#[path = "../fuzz/fuzz_targets/decode.rs"]
mod decode;

/// The maximum input size, which is larger than any packet.
const MAX_BYTES: usize = 1_500;
/// The size limit of the input pool. Mutated inputs that still decode are added to it and mutated further, as libFuzzer would do.
const MAX_INPUTS: usize = 4_096;
const HASH_CHARACTERS: usize = 40;

/// Returns the hand-written corpus files, sorted by name. Skips the files that libFuzzer adds under their hash, because they may
/// contain anything.
fn corpus() -> Vec<(String, Vec<u8>)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus/decode");
    let entries = std::fs::read_dir(dir).expect("the corpus");
    let mut inputs: Vec<_> = entries
        .map(|entry| {
            let entry = entry.expect("an entry");
            let body = std::fs::read(entry.path()).expect("an input");
            (entry.file_name().to_string_lossy().into_owned(), body)
        })
        .collect();
    inputs.retain(|(name, _)| name.len() < HASH_CHARACTERS);
    inputs.sort();
    inputs
}

/// Applies one random mutation, which may splice in a part of the input `other`.
fn mutate(bytes: &mut Vec<u8>, other: &[u8], rng: &mut StdRng) {
    let index = rng.random_range(0..=bytes.len());
    let end = rng.random_range(index..=bytes.len());
    match rng.random_range(0..6) {
        0 => bytes.truncate(index),
        1 => drop(bytes.drain(index..end)),
        2 => bytes.extend_from_within(index..end),
        3 => {
            let from = rng.random_range(0..=other.len());
            bytes.truncate(index);
            bytes.extend_from_slice(&other[from..]);
        }
        // Insert a varint boundary byte, or the smallest or largest byte.
        4 => bytes.insert(index, [0, 1, 0x7f, 0x80, 0xff][rng.random_range(0..5)]),
        _ if index < bytes.len() => bytes[index] ^= 1 << rng.random_range(0..8),
        _ => bytes.push(rng.random()),
    }
    bytes.truncate(MAX_BYTES);
}

#[test]
fn every_kind_of_message_is_in_the_corpus_and_is_read() {
    let corpus = corpus();
    assert!(corpus.len() >= 15, "one for each kind of message");
    for (name, body) in corpus {
        assert!(krakend_gossip::decodes(&body), "{name}");
    }
}

#[test]
fn the_fuzz_target_withstands_its_corpus_with_changes() {
    let seed = 20_261;
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut inputs: Vec<Vec<u8>> = corpus().into_iter().map(|(_, body)| body).collect();
    let corpus_len = inputs.len();
    // The variable allows more rounds, for example for an overnight run.
    let rounds = std::env::var("KRAKEND_GOSSIP_FUZZ_ROUNDS");
    let rounds = rounds.ok().and_then(|it| it.parse().ok());
    let mut decoded = 0;
    for _ in 0..rounds.unwrap_or(2_000_000) {
        let mut bytes = inputs[rng.random_range(0..inputs.len())].clone();
        for _ in 0..rng.random_range(1..4) {
            let other = rng.random_range(0..inputs.len());
            mutate(&mut bytes, &inputs[other], &mut rng);
        }
        decode::run(&bytes);
        if krakend_gossip::decodes(&bytes) {
            decoded += 1;
            if inputs.len() < MAX_INPUTS {
                inputs.push(bytes)
            } else {
                let index = rng.random_range(corpus_len..MAX_INPUTS);
                inputs[index] = bytes;
            }
        }
    }
    assert!(
        decoded > 1_000,
        "only {decoded} were read: nothing was tested"
    );
}
