//! Tests the quarantine and rebuild of a manager whose state has diverged.

use std::time::Duration;

use crate::support::*;
use krakend_raft::{AlarmKind, GroupHandle, ReadError, SnapshotSettings};

fn has_alarm(handle: &GroupHandle, kind: AlarmKind) -> bool {
    handle.alarms().iter().any(|it| it.kind == kind)
}

/// Whether the manager requests a restart within a few poll intervals.
async fn requests_restart(handle: &GroupHandle) -> bool {
    let timeout = Duration::from_secs(2);
    tokio::time::timeout(timeout, handle.wants_rebuild())
        .await
        .is_ok()
}

async fn check_quarantine_and_rebuild(corrupts_leader: bool) {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let written = propose(&handle, write(1)).await;
    for manager in &managers {
        wait_applied(&manager.handle(), written.index).await;
    }
    handle.compare_states().await;
    for manager in &managers {
        assert!(
            !manager.handle().is_quarantined(),
            "equal states are left alone"
        );
        assert!(!has_alarm(&manager.handle(), AlarmKind::StatesDiffer));
    }
    let corrupted = if corrupts_leader {
        leader
    } else {
        (leader + 1) % 3
    };
    let bad = managers[corrupted].handle();
    bad.corrupt_state(write(99));
    assert_eq!(register_value(&bad.stale().state), Some(99));
    handle.compare_states().await;
    assert!(bad.is_quarantined());
    assert!(has_alarm(&bad, AlarmKind::StateDiverged));
    assert!(has_alarm(&handle, AlarmKind::StatesDiffer));
    let error = bad.linearizable(test_deadline()).await.unwrap_err();
    assert!(matches!(error, ReadError::Quarantined), "{error}");
    tokio::time::timeout(TEST_TIMEOUT, bad.wants_rebuild())
        .await
        .expect("it asks to be started again");
    let me = bad.identity().manager_id;
    wait_until("another manager leads", || {
        let others = managers.iter().map(|it| it.handle().stale().leader);
        others.flatten().filter(|it| *it != me).count() == 3
    })
    .await;
    let good = managers[(corrupted + 1) % 3].handle();
    assert!(!good.is_quarantined());
    let last = propose(&good, write(2)).await;
    // A restart rebuilds the state and ends the quarantine.
    managers[corrupted].crash().await;
    let restarted = managers[corrupted].start().await;
    wait_applied(&restarted, last.index).await;
    let view = restarted.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(2));
    assert_eq!(restarted.identity().manager_id, me, "id, log and vote stay");
    let leader = wait_for_leader(&managers).await;
    managers[leader].handle().compare_states().await;
    assert!(!restarted.is_quarantined());
    let leader = managers[leader].handle();
    assert!(!has_alarm(&leader, AlarmKind::StatesDiffer));
    assert!(
        !requests_restart(&restarted).await,
        "one whose state is right stays as it is"
    );
    restarted.corrupt_state(write(98));
    leader.compare_states().await;
    assert!(restarted.is_quarantined());
    assert!(
        !requests_restart(&restarted).await,
        "not twice within an hour"
    );
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_another_state_gives_no_reads_until_it_is_rebuilt() {
    check_quarantine_and_rebuild(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_another_state_hands_over_and_is_rebuilt() {
    check_quarantine_and_rebuild(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quarantined_manager_does_not_take_over_when_the_leader_dies() {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let written = propose(&handle, write(1)).await;
    // Quarantine the preferred successor, which with equal logs is the follower with the lower id.
    let mut others = [(leader + 1) % 3, (leader + 2) % 3];
    others.sort_by_key(|index| managers[*index].handle().identity().manager_id);
    let [bad, good] = others.map(|index| managers[index].handle());
    for other in [&bad, &good] {
        wait_applied(other, written.index).await;
        other.wait_for_leader_watch().await;
    }
    bad.quarantine().await;
    let mut led = bad.leadership();
    let led = tokio::spawn(async move { led.wait_for(|now| now.is_me).await.is_ok() });
    managers[leader].crash().await;
    let next = good.identity().manager_id;
    wait_until("the other one leads", || good.stale().leader == Some(next)).await;
    assert!(!led.is_finished(), "the quarantined one has led");
    led.abort();
    stop_all(managers).await;
}
