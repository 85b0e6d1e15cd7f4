//! The fuzz target without libFuzzer: built with every test run, and fed its corpus with changes that follow from a seed.

use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

// What the target's source calls by this name is the macro below.
extern crate self as libfuzzer_sys;

/// Makes a function of the target.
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

/// Longer than any packet.
const MAX_BYTES: usize = 1_500;
/// Those that are read after a change are changed further, as libFuzzer would.
const MAX_INPUTS: usize = 4_096;
const HASH_CHARACTERS: usize = 40;

/// Ours, by their names. libFuzzer puts what it finds there, too, under its hash: that may be anything.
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

/// One change. `other` is another input, of which a part may be taken over.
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
        // Ends of numbers, and the largest and smallest.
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
    // For a night.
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
            match inputs.len() < MAX_INPUTS {
                true => inputs.push(bytes),
                false => {
                    let index = rng.random_range(corpus_len..MAX_INPUTS);
                    inputs[index] = bytes;
                }
            }
        }
    }
    assert!(
        decoded > 1_000,
        "only {decoded} were read: nothing was tested"
    );
}
