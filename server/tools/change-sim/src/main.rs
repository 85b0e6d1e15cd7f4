//! `cargo xtask sim changes`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::Parser;
use krakend_change_sim::{PlantedFault, Promise, Sequence, recording};

#[derive(Parser)]
struct Args {
    /// How many sequences; without this 2,000, or one where a seed is named
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed. One seed alone is shrunk, and printed step by step
    #[arg(long)]
    seed: Option<u64>,
    /// Plant this fault, to see the model find it
    #[arg(long)]
    planted: Option<PlantedFault>,
    /// Write the sequences' logs and hashes to this file instead
    #[arg(long)]
    record: Option<PathBuf>,
}

#[derive(Default)]
struct Tally {
    log_entries: u64,
    /// For each broken promise, the seeds that break it.
    failures: BTreeMap<Promise, BTreeSet<u64>>,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let first = args
        .seed
        .unwrap_or_else(|| u64::from(rand::random::<u32>()));
    let count = args
        .seeds
        .unwrap_or(if args.seed.is_some() { 1 } else { 2_000 });
    let generate = |seed| Sequence::generate(seed, args.planted);
    if let Some(file) = &args.record {
        let logs = Vec::from_iter((first..first + count).map(|seed| generate(seed).record()));
        std::fs::write(file, recording::encode(&logs)).expect("the file can be written");
        return ExitCode::SUCCESS;
    }
    if count == 1 {
        return trace(generate(first));
    }
    println!("seeds {first} to {}", first + count - 1);
    let tally = run_all(first, count, generate);
    for (promise, seeds) in &tally.failures {
        let Some(seed) = seeds.first() else { continue };
        let shrunk = generate(*seed).shrink(*promise);
        let detail = &shrunk.run().violations[promise];
        println!(
            "\n{promise:?} is broken by {} seeds, such as {:?}. Seed {seed}:\n{shrunk}{detail}",
            seeds.len(),
            Vec::from_iter(seeds.iter().take(10))
        );
    }
    let failed = BTreeSet::from_iter(tally.failures.values().flatten()).len();
    println!(
        "\n{count} sequences with {} log entries: {failed} failed",
        tally.log_entries
    );
    ExitCode::from(u8::from(failed > 0))
}

fn trace(mut sequence: Sequence) -> ExitCode {
    if let Some((promise, _)) = sequence.run().violations.pop_first() {
        sequence = sequence.shrink(promise);
    }
    let violations = sequence.trace().violations;
    for (promise, detail) in &violations {
        println!("{promise:?} is broken: {detail}");
    }
    ExitCode::from(u8::from(!violations.is_empty()))
}

fn run_all(first: u64, count: u64, generate: impl Fn(u64) -> Sequence + Sync) -> Tally {
    let next = AtomicU64::new(first);
    let tally = Mutex::new(Tally::default());
    let work = || loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= first + count {
            return;
        }
        let result = generate(seed).run();
        let mut tally = tally.lock().expect("no panic holds the lock");
        tally.log_entries += result.log_entries;
        for promise in result.violations.into_keys() {
            tally.failures.entry(promise).or_default().insert(seed);
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    tally.into_inner().expect("no panic holds the lock")
}
