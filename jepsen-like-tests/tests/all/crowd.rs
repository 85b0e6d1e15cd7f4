//! Tests faults that hit many nodes at once: all nodes restart, half are partitioned and reconnected, a link flaps, and the
//! leader is isolated. `cargo xtask jepsen --crowd` runs this with a hundred nodes.

use std::time::Duration;

use jepsen_like_tests::robustness::workload::WorkloadKind;
use jepsen_like_tests::robustness::{LargeFleetOutcome, LargeFleetSize, run_large_fleet};

use crate::common;

const SIZE: LargeFleetSize = LargeFleetSize {
    nodes: 12,
    flaps: 2,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_real_state_changes_of_nodes_are_reported() {
    let seed = common::random_seed();
    println!("seed {seed}");
    let workloads = vec![WorkloadKind::Lifecycle];
    let (options, dir) = common::run_options((Duration::ZERO, seed), workloads, Vec::new());
    let result = run_large_fleet(&options, SIZE, &mut |finding| println!("{finding:?}")).await;
    let findings = match result {
        Ok(LargeFleetOutcome::Skipped(reason)) => {
            common::skip(&format!(
                "a crowd of nodes: hosts are not permitted here ({reason})"
            ));
            return;
        }
        Ok(LargeFleetOutcome::Done(findings)) => findings,
        Err(error) => panic!("{error:#}\nfiles kept in {}", dir.keep().display()),
    };
    let failures: Vec<_> = findings.iter().filter(|it| !it.ok).collect();
    assert!(
        failures.is_empty(),
        "{failures:#?}\nfiles kept in {}",
        dir.keep().display()
    );
}
