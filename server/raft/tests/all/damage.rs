//! Tests that a manager with damaged files reports them, does not vote based on them, and recovers from its peers.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Instant,
};

use crate::support::*;
use krakend_raft::{AlarmKind, GroupHandle, ManagerIdentity, OpenError, SnapshotSettings};
use uuid::Uuid;

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|it| it == extension))
        .collect();
    paths.sort();
    paths
}

fn flip_bit(path: &Path) {
    let mut content = fs::read(path).unwrap();
    let offset = content.len() / 2;
    content[offset] ^= 8;
    fs::write(path, content).unwrap();
}

fn overwrite_files(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            let length = fs::metadata(&path).unwrap().len() as usize;
            fs::write(&path, vec![0xa5; length]).unwrap();
        }
    }
}

/// Waits until a manager has stored all three members in `known-managers.json`.
async fn wait_for_known_managers(manager: &TestManager) {
    let path = manager.data_dir().join("known-managers.json");
    wait_until("it writes down the other managers", || {
        fs::read_to_string(&path).is_ok_and(|it| it.matches("raft_address").count() == 3)
    })
    .await;
}

async fn bootstrapped_group(snapshots: SnapshotSettings) -> (Vec<TestManager>, usize) {
    let managers = start_group(3, snapshots).await;
    let leader = wait_for_leader(&managers).await;
    let group_id = managers[leader].handle().group_id().unwrap();
    propose(&managers[leader].handle(), bootstrap(group_id)).await;
    for manager in &managers {
        wait_for_known_managers(manager).await;
    }
    (managers, leader)
}

fn voters(handle: &GroupHandle) -> Vec<Uuid> {
    let members = handle.status().members;
    let voters = members.into_iter().filter(|it| it.voter);
    voters.map(|it| it.id).collect()
}

fn alarm_message(handle: &GroupHandle, kind: AlarmKind) -> Option<String> {
    let alarms = handle.alarms();
    let alarm = alarms.into_iter().find(|it| it.kind == kind);
    alarm.map(|it| it.message)
}

/// Waits until the damaged manager's new id has replaced its old id as a voter.
async fn wait_for_replacement(managers: &[TestManager], damaged: usize, old: Uuid) {
    let restarted = managers[damaged].handle();
    let new = restarted.identity().manager_id;
    assert_ne!(new, old);
    let other = managers[(damaged + 1) % 3].handle();
    wait_until("the ids are exchanged", || {
        let voters = voters(&other);
        voters.len() == 3 && voters.contains(&new) && !voters.contains(&old)
    })
    .await;
    wait_until("it forgets its old id", || {
        restarted.identity().replaces.is_empty()
            && alarm_message(&restarted, AlarmKind::ReplacingOldId).is_none()
    })
    .await;
    assert_eq!(other.status().members.len(), 3);
}

async fn check_recovery_from(damage: impl Fn(&Path), damages_leader: bool) {
    let (mut managers, leader) = bootstrapped_group(SnapshotSettings::default()).await;
    let damaged = if damages_leader {
        leader
    } else {
        (leader + 1) % 3
    };
    let written = propose(&managers[leader].handle(), write(1)).await;
    wait_applied(&managers[damaged].handle(), written.index).await;
    let old = managers[damaged].handle().identity().manager_id;
    managers[damaged].crash().await;
    damage(&managers[damaged].data_dir());
    let restarted = managers[damaged].start().await;
    assert_eq!(
        restarted
            .identity()
            .replaces
            .first()
            .map(|it| it.manager_id),
        Some(old)
    );
    assert_eq!(
        register_value(&restarted.stale().state),
        None,
        "nothing of it is served"
    );
    // The manager binary also calls `form` after every start.
    tokio::time::timeout(2 * TEST_TIMEOUT, restarted.form(&[], 1))
        .await
        .expect("the group lets it in")
        .unwrap();
    wait_for_replacement(&managers, damaged, old).await;
    let view = restarted.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(1));
    wait_until("the files that were set aside are an alarm", || {
        alarm_message(&restarted, AlarmKind::DamagedFiles).is_some()
    })
    .await;
    // The recovered manager counts as a voter, so the group survives losing another manager.
    let other = (damaged + 1) % 3;
    managers[other].crash().await;
    // If the crashed manager was the leader, the first attempts may be indeterminate.
    let deadline = test_deadline();
    while let Err(error) = restarted.propose(write(2), deadline).await {
        assert!(Instant::now() < deadline, "{error}");
    }
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_a_flipped_bit_in_its_log_takes_its_place_under_a_new_id() {
    check_recovery_from(
        |dir| flip_bit(&files(&dir.join("log/wal"), "wal")[0]),
        false,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_truncated_log_takes_its_place_under_a_new_id() {
    let truncate = |dir: &Path| {
        let path = files(&dir.join("log/wal"), "wal").pop().unwrap();
        let content = fs::read(&path).unwrap();
        fs::write(&path, &content[..content.len() / 2]).unwrap();
    };
    check_recovery_from(truncate, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_whose_log_was_deleted_does_not_vote_under_its_old_id() {
    check_recovery_from(|dir| fs::remove_dir_all(dir.join("log")).unwrap(), false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_id_is_replaced_only_when_a_majority_is_reachable_without_it() {
    let (mut managers, leader) = bootstrapped_group(SnapshotSettings::default()).await;
    let (damaged, stopped) = ((leader + 1) % 3, (leader + 2) % 3);
    let old = managers[damaged].handle().identity().manager_id;
    managers[damaged].crash().await;
    managers[stopped].crash().await;
    flip_bit(&files(&managers[damaged].data_dir().join("log/wal"), "wal")[0]);
    let restarted = managers[damaged].start().await;
    wait_until("it says what it waits for", || {
        alarm_message(&restarted, AlarmKind::ReplacingOldId)
            .is_some_and(|it| it.contains(&old.to_string()))
    })
    .await;
    assert_eq!(voters(&managers[leader].handle()).len(), 3);
    assert!(voters(&managers[leader].handle()).contains(&old));
    // The new id survives a crash while the replacement is pending.
    let new = restarted.identity().manager_id;
    managers[damaged].crash().await;
    let restarted = managers[damaged].start().await;
    assert_eq!(restarted.identity().manager_id, new);
    managers[stopped].start().await;
    wait_for_replacement(&managers, damaged, old).await;
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_alone_with_a_damaged_log_changes_nothing_and_says_what_to_do() {
    let mut manager = TestManager::new().await;
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    manager.crash().await;
    let path = files(&manager.data_dir().join("log/wal"), "wal").remove(0);
    flip_bit(&path);
    let damaged = fs::read(&path).unwrap();
    for _ in 0..2 {
        let error = manager.try_start().await.unwrap_err();
        assert!(matches!(error, OpenError::DamagedAlone(_)), "{error}");
        let text = error.to_string();
        assert!(text.contains(&path.display().to_string()), "{text}");
        assert!(text.contains("record"), "{text}");
        assert!(text.contains("restore a backup"), "{text}");
        assert_eq!(fs::read(&path).unwrap(), damaged);
    }
}

/// Starts a group, writes until a follower has purged its log, and stops that follower.
async fn group_with_purged_follower() -> (Vec<TestManager>, usize, u64) {
    let (mut managers, leader) = bootstrapped_group(frequent_snapshots()).await;
    let target = (leader + 1) % 3;
    let handle = managers[target].handle();
    let mut n = 0;
    while handle.status().purged.is_none() {
        n += 1;
        assert!(n < 10_000, "the log is purged");
        propose(&managers[leader].handle(), write(n)).await;
    }
    managers[target].crash().await;
    (managers, target, n)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_state_and_snapshot_it_keeps_its_id_and_fetches_a_snapshot() {
    let (mut managers, target, n) = group_with_purged_follower().await;
    let dir = managers[target].data_dir();
    let before = ManagerIdentity::load_or_create(&dir).unwrap();
    overwrite_files(&dir.join("state"));
    for snapshot in files(&dir.join("snapshots"), "snapshot") {
        flip_bit(&snapshot);
    }
    let restarted = managers[target].start().await;
    let view = restarted.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(n));
    assert_eq!(restarted.identity(), before);
    wait_until("the damaged snapshots are an alarm", || {
        alarm_message(&restarted, AlarmKind::DamagedFiles)
            .is_some_and(|it| it.contains(".snapshot.damaged"))
    })
    .await;
    for file in files(&dir.join("snapshots"), "damaged") {
        fs::remove_file(file).unwrap();
    }
    wait_until("and over when they are deleted", || {
        alarm_message(&restarted, AlarmKind::DamagedFiles).is_none()
    })
    .await;
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_snapshot_beside_a_good_state_is_written_anew() {
    let (mut managers, target, n) = group_with_purged_follower().await;
    let dir = managers[target].data_dir().join("snapshots");
    let damaged = files(&dir, "snapshot");
    damaged.iter().for_each(|it| flip_bit(it));
    let restarted = managers[target].start().await;
    let view = restarted.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(n));
    assert_eq!(files(&dir, "damaged").len(), damaged.len());
    wait_until("it has a snapshot again", || {
        !files(&dir, "snapshot").is_empty()
    })
    .await;
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_damaged_while_its_manager_runs_is_not_given_away() {
    let (mut managers, target, n) = group_with_purged_follower().await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    // Make the leader purge the entries that the stopped follower needs, so that it has to send a snapshot.
    let stopped_dir = managers[target].dir.path().join("data");
    let last = ManagerIdentity::load_or_create(&stopped_dir).unwrap();
    assert_eq!(last.group_id, handle.group_id());
    let last_index = handle.status().last_log_index;
    let mut m = n;
    while handle.status().purged <= last_index {
        m += 1;
        assert!(m < n + 10_000, "the leader purges: {:?}", handle.status());
        propose(&handle, write(m)).await;
    }
    let dir = managers[leader].data_dir().join("snapshots");
    for snapshot in files(&dir, "snapshot") {
        flip_bit(&snapshot);
    }
    let restarted = managers[target].start().await;
    let view = restarted.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(m));
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_stays_bounded_while_a_manager_is_away() {
    let (mut managers, leader) = bootstrapped_group(frequent_snapshots()).await;
    let stopped = (leader + 1) % 3;
    managers[stopped].crash().await;
    let handle = managers[leader].handle();
    let mut n = 0;
    for round in 1..=3 {
        let last_index = handle.status().last_log_index;
        let round_start = n;
        while handle.status().purged <= last_index {
            n += 1;
            let status = handle.status();
            assert!(
                n < round_start + 5_000,
                "round {round}: the leader purges: {status:?}"
            );
            propose(&handle, write(n)).await;
        }
    }
    let restarted = managers[stopped].start().await;
    let view = restarted.linearizable(test_deadline()).await.unwrap();
    assert_eq!(register_value(&view.state), Some(n));
    stop_all(managers).await;
}
