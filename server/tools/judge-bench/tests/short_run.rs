//! A short run of `cargo xtask bench judge`, on small fleets.

use krakend_judge_bench::{JudgeBenchOptions, measure};

/// This run is too short to verify the goals of 1 % and 2 %, but catches large regressions: a judge with a single baseline
/// misjudges about a third of the harmless versions.
#[test]
fn few_harmless_versions_go_back_and_few_bad_ones_complete() {
    let report = measure(JudgeBenchOptions {
        seed: 500_000,
        rollouts: 30,
        max_nodes: 6,
    });
    assert!(
        report.false_rollbacks.count <= 1 && report.misses.count <= 1,
        "{report}"
    );
}

#[test]
fn a_seed_repeats_its_run() {
    let run = || {
        measure(JudgeBenchOptions {
            seed: 1,
            rollouts: 1,
            max_nodes: 3,
        })
    };
    assert_eq!(run().to_string(), run().to_string());
}
