//! Tests group formation, restarts and failover, with up to three managers on loopback in one process.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use crate::support::*;
use krakend_raft::{FormGroupError, ManagerIdentity, ProposeError, RaftRole, SnapshotSettings};
use krakend_storage::{GrantMember, MembershipGrant};
use uuid::Uuid;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_managers_form_one_group_and_any_of_them_takes_writes() {
    let managers = start_group(3, SnapshotSettings::default()).await;
    let groups: BTreeSet<_> = managers.iter().map(|it| it.handle().group_id()).collect();
    assert_eq!(groups.len(), 1, "{groups:?}");
    let group_id = groups.into_iter().next().flatten().unwrap();
    propose(&managers[0].handle(), bootstrap(group_id)).await;
    for (n, manager) in managers.iter().enumerate() {
        let written = propose(&manager.handle(), write(n as u64)).await;
        for reader in &managers {
            let view = reader.handle().linearizable(test_deadline()).await.unwrap();
            assert_eq!(register_value(&view.state), Some(n as u64));
            assert!(view.applied_index >= written.index);
        }
    }
    let leader = wait_for_leader(&managers).await;
    let status = managers[leader].handle().status();
    assert_eq!(status.role, RaftRole::Leader);
    assert_eq!(status.members.len(), 3);
    assert!(status.members.iter().all(|it| it.voter));
    stop_all(managers).await;
}

fn member(id: u128) -> GrantMember {
    GrantMember {
        manager_id: Uuid::from_u128(id),
        store_id: Uuid::from_u128(100 + id),
    }
}

/// Prepares a manager that crashed during group formation. `grant` is the grant that it had persisted.
async fn crashed_manager(id: u128, grant: Option<&MembershipGrant>) -> TestManager {
    let manager = TestManager::new().await;
    let GrantMember {
        manager_id,
        store_id,
    } = member(id);
    let identity = ManagerIdentity {
        manager_id,
        store_id,
        grant: grant.cloned(),
        ..ManagerIdentity::generate()
    };
    std::fs::create_dir(manager.data_dir()).unwrap();
    identity.save(&manager.data_dir()).unwrap();
    manager
}

/// Manager 2 requested grants from managers 3 and 9, and manager 9 failed before responding.
fn partial_grant() -> MembershipGrant {
    MembershipGrant {
        group_id: Uuid::from_u128(77),
        initiator: Uuid::from_u128(2),
        round: 1,
        members: [2, 3, 9].map(member).into(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_that_comes_back_wiped_with_the_lowest_id_does_not_keep_the_group_from_forming() {
    let grant = partial_grant();
    let managers = vec![
        crashed_manager(1, None).await,
        crashed_manager(2, Some(&grant)).await,
        crashed_manager(3, Some(&grant)).await,
    ];
    let managers = form_group(managers).await;
    let groups: BTreeSet<_> = managers.iter().map(|it| it.handle().group_id()).collect();
    assert_eq!(groups.len(), 1, "{groups:?}");
    assert!(!groups.contains(&Some(grant.group_id)));
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promise_stands_until_another_manager_answers_in_place_of_its_initiator() {
    let grant = partial_grant();
    let mut managers = vec![
        crashed_manager(1, None).await,
        crashed_manager(3, Some(&grant)).await,
        crashed_manager(4, None).await,
    ];
    let peers: Vec<String> = managers.iter().map(|it| it.address.clone()).collect();
    let form = |handle: krakend_raft::GroupHandle| {
        let peers = peers.clone();
        tokio::spawn(async move { handle.form(&peers, 3).await })
    };
    let mut forming = Vec::new();
    for manager in &mut managers[1..] {
        forming.push(form(manager.start().await));
    }
    // No group must form while one address is down: the initiator (id 2) could be there, with its group already started.
    tokio::time::sleep(Duration::from_secs(2)).await;
    for manager in &managers[1..] {
        assert_eq!(manager.handle().group_id(), None);
    }
    forming.push(form(managers[0].start().await));
    for formed in forming {
        let formed = tokio::time::timeout(TEST_TIMEOUT, formed).await;
        formed.expect("the group forms").unwrap().unwrap();
    }
    let groups: BTreeSet<_> = managers.iter().map(|it| it.handle().group_id()).collect();
    assert_eq!(groups.len(), 1, "{groups:?}");
    assert!(!groups.contains(&Some(grant.group_id)));
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_stops_hands_over_and_catches_up_when_it_is_back() {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let first = wait_for_leader(&managers).await;
    let group_id = managers[first].handle().group_id().unwrap();
    propose(&managers[first].handle(), bootstrap(group_id)).await;
    managers[first].shutdown().await;
    let second = wait_for_leader(&managers).await;
    assert_ne!(first, second);
    let mut last = 0;
    for n in 0..50 {
        last = propose(&managers[second].handle(), write(n)).await.index;
    }
    let restarted = managers[first].start().await;
    wait_applied(&restarted, last).await;
    assert_eq!(register_value(&restarted.stale().state), Some(49));
    let view = restarted.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(49));
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_killed_and_restarted_at_once_lose_nothing_acknowledged() {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let group_id = managers[0].handle().group_id().unwrap();
    propose(&managers[0].handle(), bootstrap(group_id)).await;
    let mut n = 0;
    for _ in 0..4 {
        let leader = wait_for_leader(&managers).await;
        for _ in 0..10 {
            n += 1;
            propose(&managers[leader].handle(), write(n)).await;
        }
        managers[leader].crash().await;
        managers[leader].start().await;
        let view = managers[leader]
            .handle()
            .linearizable(test_deadline())
            .await
            .unwrap();
        assert_eq!(register_value(&view.state), Some(n));
    }
    for manager in &mut managers {
        manager.crash().await;
    }
    for manager in &mut managers {
        manager.start().await;
    }
    for manager in &managers {
        let view = manager
            .handle()
            .linearizable(test_deadline())
            .await
            .unwrap();
        assert_eq!(register_value(&view.state), Some(n));
        assert_eq!(view.state.meta().group_id, Some(group_id));
    }
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_far_behind_gets_a_snapshot() {
    let frequent_snapshots = SnapshotSettings {
        threshold_bytes: 1,
        interval: Duration::from_secs(3600),
        keep_entries: 5,
        keep_bytes: u64::MAX,
        poll_interval: Duration::from_millis(100),
    };
    let mut managers = start_group(3, frequent_snapshots).await;
    let leader = wait_for_leader(&managers).await;
    let lagging = (leader + 1) % 3;
    let group_id = managers[leader].handle().group_id().unwrap();
    let written = propose(&managers[leader].handle(), bootstrap(group_id)).await;
    managers[lagging].crash().await;
    // A leader retains the entries that it is sending to an unreachable member. So let the other follower purge first, and then
    // make it the leader.
    let other = managers[(leader + 2) % 3].handle();
    let deadline = Instant::now() + TEST_TIMEOUT;
    let mut n = 0;
    while other.status().purged <= Some(written.index) {
        n += 1;
        propose(&managers[leader].handle(), write(n)).await;
        assert!(
            Instant::now() < deadline,
            "the log is purged: {:?}",
            other.status()
        );
    }
    let id = other.identity().manager_id;
    other
        .transfer_leadership(id, test_deadline())
        .await
        .unwrap();
    let handle = other;
    let last = propose(&handle, write(n + 1)).await;
    let restarted = managers[lagging].start().await;
    wait_applied(&restarted, last.index).await;
    assert_eq!(register_value(&restarted.stale().state), Some(n + 1));
    // Raft's metrics lag slightly behind the state.
    while restarted.status().snapshot <= Some(written.index) {
        assert!(Instant::now() < deadline, "it got a snapshot");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // The installed snapshot must also survive a restart.
    managers[lagging].crash().await;
    let restarted = managers[lagging].start().await;
    let view = restarted.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(n + 1));
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_state_is_rebuilt_from_snapshot_and_log() {
    let mut manager = TestManager::new().await;
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    propose(&handle, write(1)).await;
    handle.snapshot().await.unwrap();
    let deadline = Instant::now() + TEST_TIMEOUT;
    while handle.status().snapshot.is_none() {
        assert!(Instant::now() < deadline, "a snapshot is written");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    propose(&handle, write(2)).await;
    manager.crash().await;
    for entry in std::fs::read_dir(manager.data_dir().join("state")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            let length = std::fs::metadata(&path).unwrap().len() as usize;
            std::fs::write(&path, vec![0xa5; length]).unwrap();
        }
    }
    let handle = manager.start().await;
    let view = handle.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(2));
    manager.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_joins_a_group_of_one_and_the_group_survives_on_both() {
    let mut first = TestManager::new().await;
    let handle = first.start().await;
    handle.form(&[], 1).await.unwrap();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    let mut second = TestManager::new().await;
    let joining = second.start().await;
    let peers = [first.address.clone(), second.address.clone()];
    tokio::time::timeout(TEST_TIMEOUT, joining.form(&peers, 1))
        .await
        .expect("it joins")
        .unwrap();
    assert_eq!(joining.group_id(), handle.group_id());
    propose(&joining, write(1)).await;
    let view = handle.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(1));
    let id = joining.identity().manager_id;
    handle.promote(id, test_deadline()).await.unwrap();
    propose(&joining, write(3)).await;
    handle.remove(id, test_deadline()).await.unwrap();
    assert_eq!(handle.status().members.len(), 1);
    second.crash().await;
    propose(&handle, write(2)).await;
    first.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_member_with_its_old_id_is_refused() {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let leader = wait_for_leader(&managers).await;
    let wiped = (leader + 1) % 3;
    let group_id = managers[leader].handle().group_id().unwrap();
    let written = propose(&managers[leader].handle(), bootstrap(group_id)).await;
    wait_applied(&managers[wiped].handle(), written.index).await;
    managers[wiped].crash().await;
    let dir = managers[wiped].data_dir();
    let mut identity = krakend_raft::ManagerIdentity::load_or_create(&dir).unwrap();
    let known = std::fs::read(dir.join("known-managers.json")).unwrap();
    std::fs::remove_dir_all(&dir).unwrap();
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(dir.join("known-managers.json"), known).unwrap();
    identity.store_id = Uuid::new_v4();
    identity.save(&dir).unwrap();
    let restarted = managers[wiped].start().await;
    assert_ne!(restarted.identity().manager_id, identity.manager_id);
    let alarm_raised = async {
        let has_advice =
            |it: &krakend_raft::Alarm| it.message.contains("a wiped manager needs a new id");
        while !restarted.alarms().iter().any(has_advice) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, alarm_raised)
        .await
        .expect("it is told why it gets nothing");
    propose(&managers[leader].handle(), write(1)).await;
    assert_eq!(restarted.stale().applied_index, 0, "it gets no entries");
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_an_fsync_nothing_is_acknowledged_and_the_manager_gives_up() {
    let mut manager = TestManager::new().await;
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    manager.fault.fail();
    let error = handle
        .propose(write(1), Instant::now() + Duration::from_secs(5))
        .await
        .unwrap_err();
    assert!(
        matches!(error, ProposeError::Indeterminate { .. }),
        "{error}"
    );
    let reason = tokio::time::timeout(TEST_TIMEOUT, handle.fatal())
        .await
        .unwrap();
    assert!(reason.contains("fsync"), "{reason}");
    manager.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_nothing_is_written_and_stale_reads_go_on() {
    let mut managers = start_group(3, SnapshotSettings::default()).await;
    let leader = wait_for_leader(&managers).await;
    let group_id = managers[leader].handle().group_id().unwrap();
    let written = propose(&managers[leader].handle(), bootstrap(group_id)).await;
    let survivor = (leader + 1) % 3;
    wait_applied(&managers[survivor].handle(), written.index).await;
    // The leader goes last, or the survivor could take over between the two crashes.
    managers[(leader + 2) % 3].crash().await;
    managers[leader].crash().await;
    let handle = managers[survivor].handle();
    let deadline = Instant::now() + Duration::from_secs(3);
    let error = handle.propose(write(1), deadline).await.unwrap_err();
    assert!(
        matches!(
            error,
            ProposeError::NoLeader | ProposeError::Indeterminate { .. }
        ),
        "{error}"
    );
    handle
        .linearizable(Instant::now() + Duration::from_secs(1))
        .await
        .unwrap_err();
    let view = handle.stale();
    assert_eq!(view.state.meta().group_id, Some(group_id));
    let becomes_stale = async {
        while handle.stale().staleness_ms <= view.staleness_ms.max(1000) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, becomes_stale)
        .await
        .expect("the state's age grows while no leader is heard");
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_that_cannot_form_a_group_are_named() {
    let mut manager = TestManager::new().await;
    let handle = manager.start().await;
    let peers = [manager.address.clone()];
    let error = handle.form(&peers, 3).await.unwrap_err();
    assert!(matches!(
        error,
        FormGroupError::PeerCount {
            expect: 3,
            peers: 1
        }
    ));
    manager.crash().await;
}
