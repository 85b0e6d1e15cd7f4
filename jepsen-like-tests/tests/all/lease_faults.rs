//! Tests leases under faults, with three managers and ten nodes on separate hosts: partitions between nodes and managers, paused
//! and killed processes, packet loss, clock jumps, and an outage of all managers. The status that nodes report is checked against
//! what the managers had committed.

use std::time::Duration;

use jepsen_like_tests::robustness::nemesis::FaultKind;
use jepsen_like_tests::robustness::workload::WorkloadKind;
use jepsen_like_tests::robustness::{CLOCK_JUMPS, has_early_clock_jump};
use serde_json::Value;

use crate::common;

const RUN_DURATION: Duration = Duration::from_secs(90);
/// A clock offset above this can only come from an injected jump.
const MIN_CLOCK_JUMP_MS: u64 = 3_600_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_node_is_licensed_after_its_lease_and_none_is_degraded_before() {
    let mut seed = common::random_seed();
    while !has_early_clock_jump(seed, RUN_DURATION) {
        seed = common::random_seed();
    }
    let nemeses = vec![
        FaultKind::Loss,
        FaultKind::Kill,
        FaultKind::Pause,
        FaultKind::Leader,
        FaultKind::Blackout,
        FaultKind::Packets,
    ];
    let run =
        common::assert_survives_faults((RUN_DURATION, seed), vec![WorkloadKind::Lease], nemeses);
    let Some((outcome, dir)) = run.await else {
        return;
    };
    let observations =
        std::fs::read_to_string(outcome.dir.join("lease-looks.jsonl")).expect("the looks");
    let observations: Vec<Value> = observations
        .lines()
        .map(|line| serde_json::from_str(line).expect("a look"))
        .collect();
    let unlicensed = observations
        .iter()
        .filter(|it| it["licensed"] == false)
        .count();
    let moved = |observation: &&Value| {
        let moved_ms = observation["clock_moved_ms"].as_i64().unwrap_or(0);
        moved_ms.unsigned_abs() > MIN_CLOCK_JUMP_MS
    };
    let moved = observations.iter().filter(moved).count();
    let clocks_skipped = outcome.skipped.iter().any(|it| it == CLOCK_JUMPS);
    assert!(
        observations.len() - unlicensed > 100 && unlicensed > 10 && (moved > 0 || clocks_skipped),
        "{unlicensed} of {} looks without a lease, {moved} with a clock that had jumped: without, nothing was tested\nagain: {}\nfiles kept in {}",
        observations.len(),
        outcome.command,
        dir.keep().display(),
    );
}
