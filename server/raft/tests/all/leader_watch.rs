//! A dead leader is succeeded at once. The election timeout is longer here than any test waits, so whoever leads has
//! not waited for it.

use crate::support::*;
use krakend_raft::RaftTimers;

/// Longer than `PATIENCE`.
fn slow_timers() -> RaftTimers {
    RaftTimers {
        election_min_ms: 300_000,
        election_max_ms: 400_000,
        ..RaftTimers::lan()
    }
}

async fn group_with_slow_timers() -> Vec<TestManager> {
    // The first election needs a timeout, so the group forms with short ones.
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

/// Waits until every follower has a connection open that tells of the leader's end.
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
    // The two others are gone, so nobody confirms anything to the one that is left.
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
