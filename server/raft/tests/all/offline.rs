//! Tests backup, restore and recovery from a lost quorum, on real data directories.

use crate::support::raise_level;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use crate::{formats, support::*};
use krakend_domain::{ClusterState, EventKind, FEATURE_LEVEL, RecordKey};
use krakend_raft::{
    BackupContents, FormGroupError, GroupHandle, ManagerNode, OfflineError, RestoreOptions,
    SnapshotSettings, StatisticsChoice, inspect_data_dir, read_backup, recover, restore,
};
use uuid::Uuid;

/// Starts and bootstraps a group of `count` managers, and performs `writes` writes.
async fn bootstrapped_group(count: usize, writes: u64) -> Vec<TestManager> {
    let managers = start_group(count, SnapshotSettings::default()).await;
    let handle = managers[0].handle();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    for n in 1..=writes {
        propose(&handle, write(n)).await;
    }
    managers
}

fn back_up(handle: &GroupHandle, file: &Path) -> BackupContents {
    let frozen = handle.backup_source();
    let meta = frozen.meta().expect("a group that has begun");
    let (content, written) = frozen.write(Vec::new(), &meta).unwrap();
    fs::write(file, &content).unwrap();
    let read = read_backup(file, StatisticsChoice::Keep).unwrap();
    assert_eq!((read.bytes, read.sha256), (written.bytes, written.sha256));
    assert_eq!(read.meta, meta);
    read
}

fn restore_options(manager: &TestManager, epoch: Option<u64>) -> RestoreOptions {
    RestoreOptions {
        node: ManagerNode {
            name: "restored".into(),
            raft_address: manager.address.clone(),
            ..ManagerNode::default()
        },
        epoch,
        admin_token: None,
        user: "ann".into(),
        now_ms: now_ms(),
    }
}

/// Returns the actor of the latest audit record for `action`.
fn last_actor<'a>(state: &'a ClusterState, action: &str) -> &'a str {
    let mut newest = state.audit().rev();
    let record = newest.find(|it| it.action == action);
    &record.expect("a record").actor.name
}

/// Returns the data that a new epoch must not change.
fn preserved_data(state: &ClusterState) -> (Vec<Uuid>, u64, usize) {
    let tokens = state.tokens().map(|token| token.id).collect();
    (tokens, state.meta().generation, state.fleets().count())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_becomes_a_group_of_one_that_another_manager_can_join() {
    let managers = bootstrapped_group(1, 20).await;
    propose(&managers[0].handle(), raise_level(FEATURE_LEVEL)).await;
    let old = managers[0].handle().group_id();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("one.backup");
    let contents = back_up(&managers[0].handle(), &file);
    let (before, index) = (preserved_data(&contents.state), contents.meta.index);
    assert!(contents.kinds["tokens"].count == 1 && contents.kinds["tokens"].bytes > 0);
    stop_all(managers).await;

    let mut first = TestManager::new().await;
    let data_dir = first.data_dir();
    fs::create_dir(&data_dir).unwrap();
    fs::write(data_dir.join("group-secret"), "stays").unwrap();
    let low = restore(
        contents.clone(),
        &file,
        &data_dir,
        restore_options(&first, Some(1)),
    )
    .await;
    assert!(matches!(low, Err(OfflineError::Rejected(_))), "{low:?}");
    let new_group = restore(contents, &file, &data_dir, restore_options(&first, None))
        .await
        .unwrap();
    assert_eq!(new_group.epoch, 2);
    // The old group may have written for years after the backup.
    assert!(new_group.index > index + 100_000_000_000);
    assert_eq!(
        (Some(new_group.former_group_id), new_group.archive),
        (old, None)
    );
    let handle = first.start().await;
    assert_eq!(handle.group_id(), Some(new_group.group_id));
    let peers = [first.address.clone()];
    handle.form(&peers, 1).await.unwrap();
    let written = propose(&handle, write(21)).await;
    assert!(written.index > new_group.index);
    let state = handle.linearizable(test_deadline()).await.unwrap().state;
    assert_eq!(preserved_data(&state), before);
    assert_eq!(state.meta().group_id, Some(new_group.group_id));
    assert_eq!(state.epoch_start_index(), new_group.index);
    assert_eq!(last_actor(&state, "restore-group"), "ann on restored");
    let restored = state
        .events()
        .find(|it| it.kind == EventKind::GroupRestored);
    let message = &restored.expect("an event").message;
    assert!(message.contains("one.backup") && message.contains(&format!("index {index}")));

    let mut second = TestManager::new().await;
    let joined = second.start().await;
    let peers = [first.address.clone(), second.address.clone()];
    tokio::time::timeout(TEST_TIMEOUT, joined.form(&peers, 2))
        .await
        .expect("the second joins")
        .unwrap();
    wait_applied(&joined, written.index).await;
    assert_eq!(register_value(&joined.stale().state), Some(21));
    stop_all(vec![first, second]).await;
}

/// Returns the state's encoded records, by key.
pub fn records(state: &ClusterState) -> BTreeMap<Vec<u8>, Vec<u8>> {
    state.records().collect()
}

/// Returns the kinds of the records that are missing or different in `other`.
pub fn differing_kinds(
    records: &BTreeMap<Vec<u8>, Vec<u8>>,
    other: &BTreeMap<Vec<u8>, Vec<u8>>,
) -> BTreeSet<&'static str> {
    let differ = records
        .iter()
        .filter(|(key, value)| other.get(*key) != Some(value));
    differ
        .map(|(key, _)| RecordKey::from_bytes(key).unwrap().kind_name())
        .collect()
}

/// The newest fixture has a record of every kind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_group_has_every_record_of_the_one_that_was_backed_up() {
    let mut old = TestManager::new().await;
    formats::copy_dir(&formats::fixtures().pop().unwrap(), &old.data_dir());
    let handle = old.start().await;
    let before = records(&handle.linearizable(test_deadline()).await.unwrap().state);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("one.backup");
    let contents = back_up(&handle, &file);
    assert_eq!(records(&contents.state), before);
    old.crash().await;

    let mut new = TestManager::new().await;
    let options = restore_options(&new, None);
    restore(contents, &file, &new.data_dir(), options)
        .await
        .unwrap();
    let handle = new.start().await;
    handle.form(&[new.address.clone()], 1).await.unwrap();
    let after = records(&handle.linearizable(test_deadline()).await.unwrap().state);
    // Only the records about the group's identity, managers and secret may change, and the counters
    // skip the numbers that the former group may have used.
    let group_kinds = [
        "changes",
        "counters of changes",
        "lineage",
        "manager",
        "meta",
        "secret",
    ];
    assert_eq!(
        differing_kinds(&before, &after),
        BTreeSet::from(group_kinds)
    );
    // The restore adds audit records and events, and removes none.
    let changed = differing_kinds(&after, &before);
    let new_kinds: Vec<_> = changed.difference(&group_kinds.into()).copied().collect();
    assert_eq!(new_kinds, ["audit", "event"]);
    new.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_indexes_give_equal_backups_on_every_manager() {
    let managers = bootstrapped_group(3, 5).await;
    let dir = tempfile::tempdir().unwrap();
    let index = managers[0]
        .handle()
        .linearizable(test_deadline())
        .await
        .unwrap();
    let mut files = Vec::new();
    for (position, manager) in managers.iter().enumerate() {
        wait_applied(&manager.handle(), index.applied_index).await;
        let file = dir.path().join(position.to_string());
        back_up(&manager.handle(), &file);
        files.push(fs::read(file).unwrap());
    }
    assert!(files.windows(2).all(|pair| pair[0] == pair[1]));
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_that_lost_its_quorum_recovers_alone_with_everything_in_its_log() {
    let mut managers = bootstrapped_group(3, 30).await;
    let old = managers[0].handle().group_id().unwrap();
    let last = propose(&managers[0].handle(), write(31)).await.index;
    for manager in &managers {
        wait_applied(&manager.handle(), last).await;
    }
    let in_use = inspect_data_dir(&managers[2].data_dir(), StatisticsChoice::Keep)
        .await
        .unwrap_err();
    assert!(matches!(in_use, OfflineError::Lock(_)), "{in_use}");
    for manager in &mut managers {
        manager.crash().await;
    }
    let data_dir = managers[2].data_dir();
    let identity = fs::read(data_dir.join("identity.json")).unwrap();
    let report = inspect_data_dir(&data_dir, StatisticsChoice::Keep)
        .await
        .unwrap();
    assert_eq!(report.group_id, old);
    assert!(report.last_index >= last);
    assert_eq!(report.dropped_members().count(), 2);
    assert_eq!(register_value(&report.state), Some(31));
    let other = recover(
        &data_dir,
        Uuid::from_u128(9),
        "ann",
        now_ms(),
        StatisticsChoice::Keep,
    )
    .await;
    assert!(matches!(other, Err(OfflineError::OtherGroup { .. })));
    let after = fs::read(data_dir.join("identity.json")).unwrap();
    assert_eq!(after, identity, "a refused recovery changes nothing");

    let new_group = recover(&data_dir, old, "ann", now_ms(), StatisticsChoice::Keep)
        .await
        .unwrap();
    assert_eq!((new_group.epoch, new_group.former_group_id), (2, old));
    let archive = new_group.archive.expect("the old content is kept");
    assert!(archive.join("log").is_dir() && archive.join("identity.json").is_file());
    let recovered = managers[2].start().await;
    let peers: Vec<String> = managers.iter().map(|it| it.address.clone()).collect();
    recovered.form(&peers, 3).await.unwrap();
    propose(&recovered, write(32)).await;
    let state = recovered.linearizable(test_deadline()).await.unwrap().state;
    assert_eq!(register_value(&state), Some(32));
    assert!(
        state
            .events()
            .any(|it| it.kind == EventKind::GroupRecovered)
    );
    assert_eq!(recovered.status().members.len(), 1);

    assert_old_members_rejected(&mut managers, &peers, new_group.group_id).await;
    stop_all(managers).await;
}

/// Restarts the two lost managers with their old directories, and checks that they cannot take part, alone or together.
async fn assert_old_members_rejected(managers: &mut [TestManager], peers: &[String], new: Uuid) {
    for manager in managers.iter_mut().take(2) {
        let restarted = manager.start().await;
        let error = restarted.form(peers, 3).await.unwrap_err();
        let FormGroupError::OtherGroup { theirs, .. } = &error else {
            panic!("{error}");
        };
        assert_eq!(*theirs, new);
    }
    // The recovered manager can restart while the old members are still running.
    managers[2].crash().await;
    let recovered = managers[2].start().await;
    recovered.form(peers, 3).await.unwrap();
    let written = propose(&recovered, write(33)).await;
    wait_applied(&recovered, written.index).await;
    assert_eq!(recovered.status().members.len(), 1);
    for manager in &managers[..2] {
        assert_eq!(register_value(&manager.handle().stale().state), Some(31));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_that_is_in_use_or_in_a_group_takes_no_backup() {
    let mut managers = bootstrapped_group(1, 3).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("one.backup");
    let contents = back_up(&managers[0].handle(), &file);
    let data_dir = managers[0].data_dir();
    let options = restore_options(&managers[0], None);
    for running in [true, false] {
        if !running {
            managers[0].crash().await;
        }
        let error = restore(contents.clone(), &file, &data_dir, options.clone()).await;
        let error = error.unwrap_err();
        assert!(matches!(error, OfflineError::NotEmpty { .. }), "{error}");
    }
    managers[0].start().await;
    assert_eq!(register_value(&managers[0].handle().stale().state), Some(3));
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_without_a_group_has_nothing_to_recover() {
    let dir = tempfile::tempdir().unwrap();
    let missing = inspect_data_dir(&dir.path().join("none"), StatisticsChoice::Keep)
        .await
        .unwrap_err();
    assert!(
        matches!(missing, OfflineError::NoDirectory { .. }),
        "{missing}"
    );
    let empty = inspect_data_dir(dir.path(), StatisticsChoice::Keep)
        .await
        .unwrap_err();
    assert!(matches!(empty, OfflineError::NoGroup { .. }), "{empty}");
    let mut fresh = TestManager::new().await;
    fresh.start().await;
    fresh.crash().await;
    let fresh = inspect_data_dir(&fresh.data_dir(), StatisticsChoice::Keep)
        .await
        .unwrap_err();
    assert!(matches!(fresh, OfflineError::NoGroup { .. }), "{fresh}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_recovers_from_its_snapshot_and_the_log_behind_it_more_than_once() {
    let mut managers = bootstrapped_group(1, 10).await;
    let handle = managers[0].handle();
    propose(&handle, raise_level(FEATURE_LEVEL)).await;
    handle.snapshot().await.unwrap();
    let deadline = test_deadline();
    while handle.status().snapshot.is_none() {
        assert!(
            std::time::Instant::now() < deadline,
            "no snapshot was written"
        );
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    propose(&handle, write(11)).await;
    let data_dir = managers[0].data_dir();
    for round in 1..=2u64 {
        let group_id = managers[0].handle().group_id().unwrap();
        managers[0].crash().await;
        let new_group = recover(&data_dir, group_id, "ann", now_ms(), StatisticsChoice::Keep)
            .await
            .unwrap();
        assert_eq!(new_group.epoch, round + 1);
        let handle = managers[0].start().await;
        propose(&handle, write(100 + round)).await;
        let state = handle.linearizable(test_deadline()).await.unwrap().state;
        assert_eq!(register_value(&state), Some(100 + round));
        assert_eq!(state.lineage().count() as u64, round);
        let by = format!("ann on manager-{}", managers[0].address);
        assert_eq!(last_actor(&state, "recover-group"), by);
    }
    stop_all(managers).await;
}
