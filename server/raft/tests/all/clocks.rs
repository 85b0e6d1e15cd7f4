//! Tests that a leader with a wrong clock never timestamps an entry.

use crate::support::raise_level;
use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use crate::support::*;
use krakend_domain::{ClockVerdict, Command, FEATURE_LEVEL, MAX_JUMP_MS};
use krakend_raft::{ProposeError, SnapshotSettings};

const YEAR_MS: i64 = 365 * 86_400_000;

async fn check_skewed_leader(ahead_ms: i64) {
    let managers = start_group(3, SnapshotSettings::default()).await;
    let first = wait_for_leader(&managers).await;
    let group_id = managers[first].handle().group_id().unwrap();
    propose(&managers[first].handle(), bootstrap(group_id)).await;
    managers[first].ahead_ms.store(ahead_ms, Ordering::Relaxed);
    let skewed = managers[first].handle();
    wait_until("the leader notices its clock", || {
        let off = matches!(skewed.clocks().verdict, ClockVerdict::Skewed { .. });
        off || skewed.stale().leader != Some(skewed.identity().manager_id)
    })
    .await;
    // A write through the manager with the wrong clock is retried until another manager leads.
    propose(&skewed, write(1)).await;
    assert_ne!(wait_for_leader(&managers).await, first, "it has handed on");
    let view = skewed.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(1));
    let timestamp = view.state.meta().time_ms;
    assert!(timestamp.abs_diff(now_ms()) < 60_000, "stamped {timestamp}");
    assert!(view.state.clock_hold().is_none());
    let leader = managers[wait_for_leader(&managers).await].handle();
    let id = skewed.identity().manager_id;
    wait_until("the new leader sees whose clock it is", || {
        let readings = leader.clocks().readings;
        let reading = readings.iter().find(|it| it.id == id);
        reading.is_some_and(|it| it.ahead_ms.abs_diff(ahead_ms) < 5_000)
    })
    .await;
    assert!(matches!(
        leader.clocks().verdict,
        ClockVerdict::InSync { .. }
    ));
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_a_year_ahead_stamps_nothing_and_hands_on() {
    check_skewed_leader(YEAR_MS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_ten_seconds_behind_stamps_nothing_and_hands_on() {
    check_skewed_leader(-10_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_very_entry_after_a_jump_is_refused_by_name() {
    let managers = start_group(3, SnapshotSettings::default()).await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    wait_until("the others' clocks are known", || {
        handle.clocks().readings.len() == 2
    })
    .await;
    managers[leader].ahead_ms.store(YEAR_MS, Ordering::Relaxed);
    let now = Instant::now();
    let error = handle.propose(write(1), now).await.unwrap_err();
    assert!(matches!(error, ProposeError::ClockOff { .. }), "{error}");
    let text = error.to_string();
    assert!(text.contains("days ahead of the others"), "{text}");
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_one_has_nobody_to_compare_with_and_holds_the_jump() {
    let mut manager = TestManager::new().await;
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    manager.ahead_ms.store(YEAR_MS, Ordering::Relaxed);
    propose(&handle, Command::Tick).await;
    let state = handle.stale().state;
    let hold = state.clock_hold().expect("held").clone();
    assert!(hold.ahead_ms > MAX_JUMP_MS);
    assert!(state.meta().time_ms.abs_diff(now_ms()) < 60_000);
    // The clock jump is still on hold after a restart.
    manager.crash().await;
    let handle = manager.start().await;
    let state = handle.linearizable(test_deadline()).await.unwrap().state;
    assert_eq!(state.clock_hold(), Some(&hold));
    let by = "admin".to_owned();
    let confirm = || Command::ConfirmClock { by: "admin".into() };
    let raise = |level| raise_level(level);
    let too_high = handle
        .propose(raise(99), test_deadline())
        .await
        .unwrap_err();
    assert!(
        matches!(too_high, ProposeError::NotSupported { .. }),
        "{too_high}"
    );
    propose(&handle, confirm()).await;
    assert!(handle.stale().state.clock_hold().is_none());
    manager.ahead_ms.store(0, Ordering::Relaxed);
    propose(&handle, Command::ResetClock { by }).await;
    let time_ms = handle.stale().state.meta().time_ms;
    assert!(time_ms.abs_diff(now_ms()) < 60_000, "{time_ms}");
    manager.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_feature_level_after_the_previous_release_is_raised_when_every_voter_is_known_to_support_it()
 {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let raise = |level| raise_level(level);
    let stopped = (leader + 1) % 3;
    // A leader does not know a voter's feature level if it has had no contact with the voter since startup.
    managers[stopped].crash().await;
    managers[leader].crash().await;
    managers[leader].start().await;
    let other = managers[(leader + 2) % 3].handle();
    let id = managers[leader].handle().identity().manager_id;
    other.linearizable(test_deadline()).await.unwrap();
    other
        .transfer_leadership(id, test_deadline())
        .await
        .unwrap();
    let error = other.propose(raise(FEATURE_LEVEL), test_deadline()).await;
    let error = error.unwrap_err();
    assert!(
        matches!(error, ProposeError::NotSupported { .. }),
        "{error}"
    );
    propose(&other, Command::Tick).await;
    let view = other.linearizable(test_deadline()).await.unwrap();
    assert_eq!(
        view.state.meta().feature_level,
        krakend_domain::OLDEST_LEVEL
    );
    managers[stopped].start().await;
    let raised = async {
        while other
            .propose(raise(FEATURE_LEVEL), test_deadline())
            .await
            .is_err()
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, raised).await.unwrap();
    let view = other.linearizable(test_deadline()).await.unwrap();
    assert_eq!(view.state.meta().feature_level, FEATURE_LEVEL);
    stop_all(managers).await;
}
