//! A short run of `cargo xtask bench incidents`.

use krakend_incident_bench::{IncidentBenchOptions, measure};

/// Too short to verify the goals, but it catches large regressions, such as rules that count a
/// scanner's requests, or notifications without groups.
#[test]
fn ordinary_life_pages_nobody_and_each_outage_pages_once() {
    let report = measure(IncidentBenchOptions {
        seed: 500_000,
        fleets: 4,
        hours: 2,
        kind: None,
        outages: 1,
    });
    let total = &report.total;
    let faults = report.faults.join("\n");
    assert!(
        report.false_pages == 0
            && report.lost_pages == 0
            && total.paged + 1 >= total.causes
            && total.pages_per_cause() <= 1.1
            && total.named_right + 2 >= total.nameable_pages,
        "{faults}\n{report}"
    );
}
