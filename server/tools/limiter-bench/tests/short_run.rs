//! A short run of `cargo xtask bench limits`, on small fleets.

use krakend_limiter_bench::{LimiterBenchOptions, measure};

#[test]
fn small_fleets_admit_what_an_ideal_bucket_does() {
    let report = measure(LimiterBenchOptions {
        seed: 7,
        quick: true,
    });
    assert!(report.meets_goals(), "{report}");
}
