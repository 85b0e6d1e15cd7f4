//! A short run of `cargo xtask bench judge`, on small fleets.

use krakend_judge_bench::{JudgeBenchOptions, is_judged_rightly, measure};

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

/// Each of these seeds is misjudged without its special case. The others have scenarios among the judge's own tests.
#[test]
fn special_cases_decide_their_scenarios() {
    for (special_case, seed, is_bad) in [
        ("the previous day as a baseline", 1_002_342, true),
        (
            "an obvious regression against a small baseline",
            1_000_351,
            true,
        ),
        ("rejections that a new route takes over", 1_000_718, true),
        ("failures of a cold cache", 1_000_870, false),
        ("an unchanged endpoint without old nodes", 1_001_973, false),
        ("latency beside more successes", 1_001_874, false),
    ] {
        assert!(is_judged_rightly(seed, is_bad), "{special_case}");
    }
}
