//! Tests fast failover after the leader's process exits. The election timeout is longer than any test waits, so a new leader
//! cannot be the result of a timeout.

use crate::support::*;
use krakend_raft::RaftTimers;

/// Returns timers whose election timeout is longer than `TEST_TIMEOUT`.
fn slow_timers() -> RaftTimers {
    RaftTimers {
        election_min_ms: 300_000,
        election_max_ms: 400_000,
        ..RaftTimers::lan()
    }
}

async fn group_with_slow_timers() -> Vec<TestManager> {
    // The first election needs a timeout to expire, so the group forms with the normal timers.
    let mut managers = start_group_with(3, |_| {}).await;
    let handle = managers[0].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    drop(handle);
    let first = wait_for_leader(&managers).await;
    for (n, manager) in managers.iter_mut().enumerate() {
        if n != first {
            manager.timers = slow_timers();
            manager.crash().await;
            manager.start().await;
        }
    }
    managers
}

/// Waits until every follower has opened the connection that detects the leader's exit.
async fn wait_for_watchers(managers: &[TestManager]) {
    let leader = wait_for_leader(managers).await;
    let written = propose(&managers[leader].handle(), write(1)).await;
    for manager in managers {
        wait_applied(&manager.handle(), written.index).await;
    }
    for (n, manager) in managers.iter().enumerate() {
        if n != leader {
            manager.handle().wait_for_leader_watch().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_dies_is_succeeded_without_an_election_timeout() {
    let mut managers = group_with_slow_timers().await;
    wait_for_watchers(&managers).await;
    let first = wait_for_leader(&managers).await;
    managers[first].crash().await;
    let second = wait_for_leader(&managers).await;
    assert_ne!(first, second);
    propose(&managers[second].handle(), write(2)).await;
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_restarted_at_once_is_succeeded_too() {
    let mut managers = group_with_slow_timers().await;
    wait_for_watchers(&managers).await;
    let first = wait_for_leader(&managers).await;
    managers[first].timers = slow_timers();
    managers[first].crash().await;
    managers[first].start().await;
    wait_for_leader(&managers).await;
    propose(&managers[first].handle(), write(2)).await;
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_follower_alone_does_not_depose_a_leader_that_it_lost() {
    let mut managers = group_with_slow_timers().await;
    wait_for_watchers(&managers).await;
    let first = wait_for_leader(&managers).await;
    let term = managers[first].handle().status().term;
    // Crash both other managers, so that no voter can confirm the leader's exit to the survivor.
    let (crashed, survivor) = ((first + 1) % 3, (first + 2) % 3);
    managers[crashed].crash().await;
    managers[first].crash().await;
    let handle = managers[survivor].handle();
    let write = handle.propose(
        write(2),
        std::time::Instant::now() + std::time::Duration::from_secs(2),
    );
    write.await.unwrap_err();
    assert_eq!(handle.status().term, term);
    stop_all(managers).await;
}
