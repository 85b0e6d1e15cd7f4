//! Tests membership changes, with all managers in one process.

use crate::support::raise_level;
use std::time::{Duration, Instant};

use crate::support::*;
use krakend_domain::FEATURE_LEVEL;
use krakend_raft::{FormGroupError, GroupHandle, MembershipError, SnapshotSettings};

fn is_voter(handle: &GroupHandle, id: uuid::Uuid) -> Option<bool> {
    let members = handle.status().members;
    members.iter().find(|it| it.id == id).map(|it| it.voter)
}

/// Starts a single-member group, and a second manager that joins it as a learner.
async fn leader_and_learner() -> (TestManager, TestManager) {
    let mut first = TestManager::new().await;
    let handle = first.start().await;
    handle.form(&[], 1).await.unwrap();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let mut second = TestManager::new().await;
    let joining = second.start().await;
    let peers = [first.address.clone()];
    tokio::time::timeout(TEST_TIMEOUT, joining.form(&peers, 1))
        .await
        .expect("it joins")
        .unwrap();
    (first, second)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newcomer_is_a_learner_until_it_is_promoted() {
    let (mut first, mut second) = leader_and_learner().await;
    let (leader, joined) = (first.handle(), second.handle());
    let id = joined.identity().manager_id;
    assert_eq!(is_voter(&leader, id), Some(false));
    // The learner forwards the request to the leader.
    joined.promote(id, test_deadline()).await.unwrap();
    assert_eq!(is_voter(&leader, id), Some(true));
    propose(&joined, write(1)).await;
    second.crash().await;
    first.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delayed_join_request_does_not_readmit_a_removed_manager() {
    let (mut first, mut second) = leader_and_learner().await;
    let (leader, joined) = (first.handle(), second.handle());
    let raise = raise_level(FEATURE_LEVEL);
    propose(&leader, raise).await;
    let identity = joined.identity();
    let node = |handle: &GroupHandle| {
        let members = handle.status().members;
        let found = members.into_iter().find(|it| it.id == identity.manager_id);
        found.expect("a member").node
    };
    let node = node(&leader);
    leader
        .remove(identity.manager_id, test_deadline())
        .await
        .unwrap();
    // Simulate a manager that was partitioned from the leader, and now forwards the newcomer's original join request.
    let late = leader.add_learner(identity.manager_id, identity.store_id, node);
    let error = late.await.unwrap_err();
    assert!(
        matches!(error, MembershipError::Removed(id) if id == identity.manager_id),
        "{error}"
    );
    assert_eq!(is_voter(&leader, identity.manager_id), None);
    second.crash().await;
    // The removal is stored in the state, so a restarted leader knows of it too.
    first.crash().await;
    first.start().await;
    let leader = first.handle();
    let view = leader.linearizable(test_deadline()).await.unwrap();
    assert!(view.state.is_removed_manager(identity.manager_id));
    first.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newcomer_that_was_removed_before_it_heard_of_its_admission_stops() {
    let mut first = TestManager::new().await;
    let handle = first.start().await;
    handle.form(&[], 1).await.unwrap();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let raise = raise_level(FEATURE_LEVEL);
    propose(&handle, raise).await;
    let mut second = TestManager::new().await;
    let joining = second.start().await;
    let identity = joining.identity();
    // Add the newcomer with an unused address, so that it never learns of its admission.
    let mut node = handle.status().members[0].node.clone();
    node.raft_address = "127.0.0.1:1".into();
    let adding = {
        let handle = handle.clone();
        let (id, store_id) = (identity.manager_id, identity.store_id);
        tokio::spawn(async move { handle.add_learner(id, store_id, node).await })
    };
    wait_until("it is a member", || {
        is_voter(&handle, identity.manager_id).is_some()
    })
    .await;
    adding.abort();
    // The removal is rejected until the admission is committed.
    let started = Instant::now();
    while let Err(error) = handle.remove(identity.manager_id, test_deadline()).await {
        assert!(started.elapsed() < TEST_TIMEOUT, "{error}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let peers = [first.address.clone()];
    let formed = tokio::time::timeout(TEST_TIMEOUT, joining.form(&peers, 1)).await;
    let error = formed.expect("it gives up").unwrap_err();
    assert!(
        matches!(error, FormGroupError::Refused(MembershipError::Removed(_))),
        "{error}"
    );
    assert!(error.to_string().contains("data_dir"), "{error}");
    second.crash().await;
    first.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_left_uncommitted_is_finished_by_the_next_leader() {
    let (mut first, mut second) = leader_and_learner().await;
    let id = second.handle().identity().manager_id;
    let leader = first.handle();
    wait_until("the learner has responded", || {
        let mut members = leader.status().members.into_iter();
        members.any(|member| member.id == id && member.reachable == Some(true))
    })
    .await;
    // With the second manager's disk stalled, the new membership is appended but not committed.
    second.fault.stall(true);
    let promoting = tokio::spawn({
        let leader = leader.clone();
        async move { leader.promote(id, test_deadline()).await }
    });
    wait_until("the new membership", || is_voter(&leader, id) == Some(true)).await;
    promoting.abort();
    drop(leader);
    first.crash().await;
    second.fault.stall(false);
    second.crash().await;
    first.start().await;
    second.start().await;
    let managers = [first, second];
    let index = wait_for_leader(&managers).await;
    let leader = managers[index].handle();
    leader.linearizable(test_deadline()).await.unwrap();
    leader.finish_joint().await.unwrap();
    wait_until("both are voters", || {
        let status = leader.status();
        !status.joint && status.members.iter().filter(|it| it.voter).count() == 2
    })
    .await;
    drop(leader);
    stop_all(managers.into()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_does_not_answer_gets_no_vote_and_the_group_goes_on() {
    let (first, mut second) = leader_and_learner().await;
    let leader = first.handle();
    let id = second.handle().identity().manager_id;
    second.crash().await;
    wait_until("it is missed", || {
        let members = leader.status().members;
        members
            .iter()
            .any(|it| it.id == id && it.reachable == Some(false))
    })
    .await;
    let error = leader.promote(id, test_deadline()).await.unwrap_err();
    assert!(
        matches!(error, MembershipError::Silent(silent) if silent == id),
        "{error}"
    );
    propose(&leader, write(1)).await;
    let status = leader.status();
    assert!(!status.joint && is_voter(&leader, id) == Some(false));
    second.start().await;
    wait_until("it is back", || {
        let members = leader.status().members;
        members
            .iter()
            .any(|it| it.id == id && it.reachable == Some(true))
    })
    .await;
    leader.promote(id, test_deadline()).await.unwrap();
    propose(&leader, write(2)).await;
    stop_all(vec![first, second]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_stops_hands_over_to_a_voter_that_answers() {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    let written = propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    // Nothing is written after the crash, so the dead follower's log is as long as the live follower's.
    for manager in &managers {
        wait_applied(&manager.handle(), written.index).await;
    }
    let (dead, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let dead_id = managers[dead].handle().identity().manager_id;
    managers[dead].crash().await;
    wait_until("the dead one is missed", || {
        let members = handle.status().members;
        members
            .iter()
            .any(|it| it.id == dead_id && it.reachable == Some(false))
    })
    .await;
    let id = managers[other].handle().identity().manager_id;
    drop(handle);
    managers[leader].shutdown().await;
    assert_eq!(managers[other].handle().stale().leader, Some(id));
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_the_rest_needs_is_not_removed() {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let (dead, needed) = ((leader + 1) % 3, (leader + 2) % 3);
    let ids = [dead, needed].map(|index| managers[index].handle().identity().manager_id);
    managers[dead].crash().await;
    wait_until("the dead one is missed", || {
        let members = handle.status().members;
        members
            .iter()
            .any(|it| it.id == ids[0] && it.reachable == Some(false))
    })
    .await;
    let error = handle.remove(ids[1], test_deadline()).await.unwrap_err();
    assert!(
        matches!(
            error,
            MembershipError::QuorumAtRisk {
                reachable: 1,
                remaining: 2,
                ..
            }
        ),
        "{error}"
    );
    handle.remove(ids[0], test_deadline()).await.unwrap();
    assert_eq!(handle.status().members.len(), 2);
    propose(&handle, write(1)).await;
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_removed_hands_over_first() {
    let managers = start_group(3, SnapshotSettings::default()).await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let id = handle.identity().manager_id;
    handle.remove(id, test_deadline()).await.unwrap();
    let other = managers[(leader + 1) % 3].handle();
    propose(&other, write(7)).await;
    assert_eq!(is_voter(&other, id), None);
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn managers_that_all_moved_find_each_other_again() {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let handle = managers[0].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    propose(&handle, write(1)).await;
    drop(handle);
    for manager in &mut managers {
        manager.crash().await;
    }
    for manager in &mut managers {
        manager.address = reserved_address();
        manager.start().await;
    }
    // Each manager knows the new address of one peer, and learns the third address from that peer.
    let addresses: Vec<_> = managers.iter().map(|it| it.address.clone()).collect();
    let deadline = test_deadline();
    while managers
        .iter()
        .any(|it| it.handle().stale().leader.is_none())
    {
        assert!(Instant::now() < deadline, "no leader");
        for (n, manager) in managers.iter().enumerate() {
            let next = [addresses[(n + 1) % 3].clone()];
            manager.handle().announce(&next).await;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let leader = managers[wait_for_leader(&managers).await].handle();
    let view = leader.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(1));
    let moved: Vec<_> = leader.status().members.into_iter().collect();
    for member in moved {
        if let Some(node) = member.moved {
            leader.move_member(member.id, node).await.unwrap();
        }
    }
    let mut written: Vec<_> = leader
        .status()
        .members
        .into_iter()
        .map(|it| it.node.raft_address)
        .collect();
    let mut expected = addresses.clone();
    written.sort();
    expected.sort();
    assert_eq!(written, expected);
    drop(leader);
    // The membership now has the new addresses, so the next start needs no announcements.
    for manager in &mut managers {
        manager.crash().await;
    }
    for manager in &mut managers {
        manager.start().await;
    }
    let leader = managers[wait_for_leader(&managers).await].handle();
    propose(&leader, write(2)).await;
    drop(leader);
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn announcements_from_another_group_are_ignored() {
    let managers = start_group(3, SnapshotSettings::default()).await;
    let mut outsider = TestManager::new().await;
    let other = outsider.start().await;
    other.form(&[], 1).await.unwrap();
    let addresses: Vec<_> = managers.iter().map(|it| it.address.clone()).collect();
    assert_eq!(
        other.announce(&addresses).await,
        0,
        "no member of its group answers"
    );
    for manager in &managers {
        let members = manager.handle().status().members;
        assert!(members.iter().all(|it| it.moved.is_none()), "{members:?}");
    }
    outsider.crash().await;
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_says_what_only_the_leader_knows() {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    let written = propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let (dead, queried) = ((leader + 1) % 3, (leader + 2) % 3);
    let dead_id = managers[dead].handle().identity().manager_id;
    managers[dead].crash().await;
    let follower = managers[queried].handle();
    let deadline = test_deadline();
    loop {
        let status = follower.observed_status(Duration::from_secs(1)).await;
        let members = &status.members;
        let dead = members.iter().find(|it| it.id == dead_id).unwrap();
        let others = members.iter().filter(|it| it.id != dead_id);
        let known = others.clone().all(|it| it.matched >= Some(written.index));
        if dead.reachable == Some(false) && known {
            break;
        }
        assert!(Instant::now() < deadline, "{members:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_no_leader_makes_ends_at_its_deadline() {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let is_follower = |it: &TestManager| !it.handle().leadership().borrow().is_me;
    let survivor = managers.iter().position(is_follower).expect("a follower");
    let handle = managers[survivor].handle();
    let other = managers[(survivor + 1) % 3].handle().identity().manager_id;
    for index in [(survivor + 1) % 3, (survivor + 2) % 3] {
        managers[index].crash().await;
    }
    let started = Instant::now();
    let removed = handle.remove(other, started + Duration::from_secs(1)).await;
    removed.expect_err("nobody leads");
    let elapsed = started.elapsed();
    assert!(elapsed < Duration::from_secs(10), "it took {elapsed:?}");
    stop_all(managers).await;
}
