//! Tests the metrics for replication lag, commit and fsync latency, and state size.

use std::time::{Duration, Instant};

use crate::support::*;
use krakend_raft::{GroupHandle, ReplicationLag, SnapshotSettings};

async fn lag_of(leader: &GroupHandle, member: &GroupHandle) -> ReplicationLag {
    let id = member.identity().manager_id;
    let lags = leader.replication_lags().await;
    *lags.iter().find(|it| it.id == id).expect("a member")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_knows_for_how_long_a_member_is_silent_and_how_old_its_log_is() {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let first = wait_for_leader(&managers).await;
    let leader = managers[first].handle();
    propose(&leader, bootstrap(leader.group_id().unwrap())).await;
    let own = lag_of(&leader, &leader).await;
    assert_eq!(own.heartbeat_age, Some(Duration::ZERO));
    assert_eq!(own.lag, Some(Duration::ZERO));

    let stopped_index = (first + 1) % 3;
    let stopped = managers[stopped_index].handle();
    let started = Instant::now();
    managers[stopped_index].crash().await;
    propose(&leader, write(1)).await;
    tokio::time::sleep(Duration::from_millis(700)).await;
    propose(&leader, write(2)).await;
    let replication = lag_of(&leader, &stopped).await;
    let expected = Duration::from_millis(700)..started.elapsed() + Duration::from_secs(1);
    let (heartbeat_age, lag) = (
        replication.heartbeat_age.expect("heard"),
        replication.lag.expect("stamped"),
    );
    assert!(
        expected.contains(&heartbeat_age),
        "heard {heartbeat_age:?} ago"
    );
    assert!(expected.contains(&lag), "{lag:?} behind");

    let follower = managers[(first + 2) % 3].handle();
    let deadline = test_deadline();
    while lag_of(&leader, &follower).await.lag != Some(Duration::ZERO) {
        assert!(Instant::now() < deadline, "the other one has everything");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(
        follower.replication_lags().await.is_empty(),
        "only a leader knows"
    );
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_times_its_commits_and_everybody_its_fsyncs_and_its_state() {
    let managers = start_group(3, SnapshotSettings::default()).await;
    let first = wait_for_leader(&managers).await;
    let leader = managers[first].handle();
    let before = leader.commit_durations();
    propose(&leader, bootstrap(leader.group_id().unwrap())).await;
    for n in 0..9 {
        // A write through a follower is timed too, on the leader that commits it.
        propose(&managers[(first + 1) % 3].handle(), write(n)).await;
    }
    let commits = leader.commit_durations().since(&before);
    assert!(commits.count() >= 10, "{}", commits.count());
    let slowest = commits.quantile(1.0).expect("some");
    assert!(slowest > Duration::ZERO && slowest < TEST_TIMEOUT);
    for manager in &managers {
        let deadline = test_deadline();
        while manager.handle().state_bytes() == 0 {
            assert!(Instant::now() < deadline, "the state is written");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(manager.handle().fsync_durations().quantile(0.99).is_some());
    }
    stop_all(managers).await;
}
