//! Ten nodes under faults, once fighting over five seats and once with a seat for each and staged rollouts: managers and nodes are killed, paused and cut
//! off, clocks jump, packets get lost, and false ones come.

use std::time::Duration;

use jepsen_like_tests::robustness::nemesis::Kind;
use jepsen_like_tests::robustness::workload::Workload;

use crate::common;

const NEMESES: [Kind; 7] = [
    Kind::Partition,
    Kind::Loss,
    Kind::Kill,
    Kind::Pause,
    Kind::Leader,
    Kind::Packets,
    Kind::Clock,
];

async fn withstands(workloads: &[Workload], time_s: u64) {
    let run = (Duration::from_secs(time_s), common::seed());
    common::withstands(run, workloads.to_vec(), NEMESES.to_vec()).await;
}

/// One after the other: both need the whole machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_seat_is_given_twice_none_is_lost_and_states_come_to_be_true() {
    withstands(&[Workload::Seats], 35).await;
    withstands(&[Workload::Lifecycle, Workload::Rollout], 25).await;
}
