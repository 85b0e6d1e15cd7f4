//! Tests that the log stays within its size, and what still works when the disk or the memory is nearly full.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use crate::support::raise_level;
use krakend_domain::{
    Bottleneck, Command, Digest, FEATURE_LEVEL, FleetName, ManagerResource, RolloutAction,
    StateBudget, UploadChunk, VersionPublication,
};
use krakend_raft::{DiskSpace, GroupHandle, ProposeError, SnapshotSettings};
use uuid::Uuid;

use crate::disk::{fake_disk, is_low};
use crate::support::*;

const MIB: u64 = 1024 * 1024;

/// Writes entries of this many MiB, which leave the state as it is.
async fn fill_log(handle: &GroupHandle, mebibytes: u64) {
    for _ in 0..mebibytes {
        let command = Command::RecordAction {
            action: "x".repeat(MIB as usize),
            subject: String::new(),
            after: None,
        };
        propose(handle, command).await;
    }
}

async fn initialise(handle: &GroupHandle) {
    propose(handle, bootstrap(handle.group_id().unwrap())).await;
    let raise = raise_level(FEATURE_LEVEL);
    // The leader rejects the level until every voter has responded.
    while handle
        .propose(raise.clone(), test_deadline())
        .await
        .is_err()
    {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn start_alone(manager: &mut TestManager) -> GroupHandle {
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    initialise(&handle).await;
    handle
}

async fn wait_for_log_below(handle: &GroupHandle, mebibytes: u64) {
    wait_until("the log is purged", || {
        let is_purged = handle.status().purged.is_some();
        is_purged && (1..mebibytes * MIB).contains(&handle.disk().usage.log_bytes)
    })
    .await;
}

fn small_log() -> SnapshotSettings {
    SnapshotSettings {
        threshold_bytes: 8 * MIB,
        keep_bytes: 0,
        poll_interval: Duration::from_millis(50),
        ..SnapshotSettings::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_hangs_does_not_hold_back_the_purge() {
    let managers = start_group_with(3, |manager| {
        manager.snapshots = small_log();
        manager.disk.poll_interval = Duration::from_millis(50);
        manager.disk.stall_after = Duration::from_secs(3_600);
    })
    .await;
    let leader = wait_for_leader(&managers).await;
    let handle = managers[leader].handle();
    initialise(&handle).await;
    // Its connection stays alive, so only the purge itself can end the replication to it.
    let slow = &managers[(leader + 1) % 3];
    slow.fault.stall(true);
    fill_log(&handle, 44).await;
    wait_for_log_below(&handle, 16).await;

    propose(&handle, write(7)).await;
    slow.fault.stall(false);
    wait_until("the follower has caught up", || {
        register_value(&slow.handle().stale().state) == Some(7)
    })
    .await;
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_has_filled_its_disk_is_purged_at_the_next_start() {
    let mut manager = TestManager::new().await;
    // The disk has 140 MiB, of which 100 are the reserve.
    let data_dir = manager.data_dir();
    manager.disk = fake_disk(&Arc::default());
    manager.disk.probe = Arc::new(move |_: &Path| {
        let used = krakend_storage::directory_bytes(&data_dir.join("log"));
        Ok(DiskSpace {
            total: 140 * MIB,
            available: 140 * MIB - used,
        })
    });
    let fitting = std::mem::take(&mut manager.disk);
    let handle = start_alone(&mut manager).await;
    fill_log(&handle, 50).await;
    manager.crash().await;

    manager.disk = fitting;
    manager.snapshots.poll_interval = Duration::from_millis(50);
    let handle = manager.start().await;
    wait_for_log_below(&handle, 16).await;
    wait_until("the disk has space again", || !is_low(&handle)).await;
    propose(&handle, publish(None, 1, vec![1])).await;
    manager.crash().await;
}

fn publication(parent: Option<u8>, digest: u8, body: Vec<u8>) -> VersionPublication {
    VersionPublication {
        fleet: FleetName::default_fleet(),
        parent: parent.map(|parent| Digest([parent; 32])),
        digest: Digest([digest; 32]),
        size_bytes: body.len() as u64,
        body: body.into(),
        author: "admin".into(),
        message: String::new(),
    }
}

fn publish(parent: Option<u8>, digest: u8, body: Vec<u8>) -> Command {
    Command::Publish(publication(parent, digest, body))
}

fn chunks(upload: Uuid, body: &[u8]) -> impl Iterator<Item = Command> {
    let parts = body.len().div_ceil(UploadChunk::MAX_BYTES) as u32;
    let chunks = (0..).zip(body.chunks(UploadChunk::MAX_BYTES));
    chunks.map(move |(part, bytes)| {
        Command::UploadChunk(UploadChunk {
            upload,
            part,
            parts,
            bytes: bytes.to_vec().into(),
        })
    })
}

/// The first version is too large for one entry.
async fn publish_two_versions(handle: &GroupHandle) -> Vec<u8> {
    let large = vec![1; UploadChunk::MAX_BYTES + 10];
    propose(handle, publish(None, 1, large.clone())).await;
    propose(handle, publish(Some(1), 2, vec![2])).await;
    large
}

async fn assert_only_rollbacks_pass(handle: &GroupHandle, large: &[u8]) {
    let new_content = chunks(Uuid::max(), &[9]).chain([publish(Some(2), 3, vec![3])]);
    for command in new_content {
        let error = handle.propose(command, test_deadline()).await.unwrap_err();
        assert!(matches!(error, ProposeError::ReadOnly { .. }), "{error}");
    }
    let upload = Uuid::from_u128(1);
    for chunk in chunks(upload, large) {
        propose(handle, chunk).await;
    }
    let publication = publication(Some(2), 1, Vec::new());
    propose(
        handle,
        Command::PublishUpload {
            upload,
            publication,
        },
    )
    .await;
    propose(handle, publish(Some(1), 2, vec![2])).await;

    let abort = Command::SteerRollout {
        fleet: FleetName::default_fleet(),
        id: 99,
        action: RolloutAction::Abort,
        by: "admin".into(),
        attended: true,
    };
    let error = handle.propose(abort, test_deadline()).await.unwrap_err();
    assert!(
        matches!(error, ProposeError::Rejected { .. }),
        "it reaches `apply`: {error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_works_while_the_disk_is_low() {
    let available = Arc::new(AtomicU64::new(500 * MIB));
    let mut manager = TestManager::new().await;
    manager.disk = fake_disk(&available);
    let handle = start_alone(&mut manager).await;
    let large = publish_two_versions(&handle).await;
    available.store(50 * MIB, Ordering::SeqCst);
    wait_until("the disk is low", || is_low(&handle)).await;
    assert_only_rollbacks_pass(&handle, &large).await;

    available.store(MIB, Ordering::SeqCst);
    wait_until("the disk is full", || {
        handle.disk().available_bytes == Some(MIB)
    })
    .await;
    let too_large = chunks(Uuid::from_u128(2), &large).next().unwrap();
    let error = handle
        .propose(too_large, test_deadline())
        .await
        .unwrap_err();
    assert!(matches!(error, ProposeError::ReadOnly { .. }), "{error}");
    manager.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollbacks_work_in_a_full_state_until_they_would_fill_the_disk() {
    let mut manager = TestManager::new().await;
    let handle = start_alone(&mut manager).await;
    let large = publish_two_versions(&handle).await;
    let full = StateBudget {
        state_bytes: MIB,
        bottleneck: Bottleneck {
            manager: "first".into(),
            resource: ManagerResource::Memory,
            bytes: MIB,
        },
        other_bytes: MIB,
        statistics_bytes: MIB,
        is_configured: false,
        is_full: true,
    };
    propose(&handle, Command::SetBudget(Box::new(full.clone()))).await;
    assert_only_rollbacks_pass(&handle, &large).await;

    wait_until("the disk is measured", || {
        handle.disk().total_bytes.is_some()
    })
    .await;
    let overfull = StateBudget {
        other_bytes: handle.disk().total_bytes.unwrap() / 4,
        ..full
    };
    propose(&handle, Command::SetBudget(Box::new(overfull))).await;
    let rollback = handle.propose(publish(Some(2), 1, large), test_deadline());
    let error = rollback.await.unwrap_err();
    assert!(error.to_string().contains("not even a rollback"), "{error}");
    manager.crash().await;
}
