//! Runs clients that read, write and watch for three minutes under all default faults.

use std::time::Duration;

use jepsen_like_tests::robustness::nemesis::FaultKind;
use jepsen_like_tests::robustness::workload::WorkloadKind;

use crate::common;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_minutes_of_faults_break_no_promise() {
    let workloads = vec![
        WorkloadKind::Register,
        WorkloadKind::Idempotent,
        WorkloadKind::Watch,
    ];
    let nemeses = FaultKind::defaults(&workloads);
    let run = (Duration::from_secs(180), common::random_seed());
    common::assert_survives_faults(run, workloads, nemeses).await;
}
