//! Runs ten nodes under faults, once competing for five seats and once with enough seats, staged rollouts and revocations.
//! Managers and nodes are killed, paused and partitioned, clocks jump, and packets are dropped and forged.

use std::time::Duration;

use jepsen_like_tests::robustness::nemesis::FaultKind;
use jepsen_like_tests::robustness::workload::WorkloadKind;

use crate::common;

const NEMESES: [FaultKind; 7] = [
    FaultKind::Partition,
    FaultKind::Loss,
    FaultKind::Kill,
    FaultKind::Pause,
    FaultKind::Leader,
    FaultKind::Packets,
    FaultKind::Clock,
];

async fn run_under_faults(workloads: &[WorkloadKind], duration_s: u64) {
    let run = (Duration::from_secs(duration_s), common::random_seed());
    common::assert_survives_faults(run, workloads.to_vec(), NEMESES.to_vec()).await;
}

/// The two runs are sequential, because each needs the whole machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_seat_is_duplicated_or_lost_and_node_states_converge() {
    run_under_faults(&[WorkloadKind::Seats], 35).await;
    run_under_faults(
        &[
            WorkloadKind::Lifecycle,
            WorkloadKind::Rollout,
            WorkloadKind::Access,
        ],
        25,
    )
    .await;
}
