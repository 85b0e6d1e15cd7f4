//! Tests the migration of stored statistics from feature level 12, on real files.

#![cfg(debug_assertions)]

use std::time::Duration;

use crate::support::raise_level;
use krakend_domain::{
    Command, EndpointSample, HOUR_MS, LatencySketch, PackedWindow, SampleStreamId,
    StatisticsSample, WindowTier,
};
use krakend_raft::{AlarmKind, GroupHandle};
use uuid::Uuid;

use crate::disk::top_up;
use crate::released_statistics::{node_id, register_node};
use crate::support::wait_until;
use crate::support::{small_disk::SmallDisk, *};

const MIB: u64 = 1024 * 1024;
const HOURS: u64 = 60;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A sample whose window takes 90 kB, and a third of that once it is closed.
fn large_sample(hours_ago: u64) -> StatisticsSample {
    let endpoint = |number: u32| EndpointSample {
        endpoint: format!("/{number:0>600}/{number:0>300}"),
        method: "GET".into(),
        status: vec![(200, hours_ago)],
        latency: LatencySketch::default(),
    };
    let start_ms = now_ms() - hours_ago * HOUR_MS;
    StatisticsSample {
        seq: hours_ago,
        start_ms,
        end_ms: start_ms + 10_000,
        endpoints: (0..100).map(endpoint).collect(),
        backends: Vec::new(),
        connections: 0,
        memory_bytes: 0,
        cpu_ms: 0,
        restarts: 0,
    }
}

/// Records a history at level 12, and restarts the manager as an upgrade does.
async fn upgrade_with_history(manager: &mut TestManager) -> GroupHandle {
    manager.disk.reserve_bytes = Some(8 * MIB);
    manager.disk.poll_interval = POLL_INTERVAL;
    manager.snapshots.poll_interval = POLL_INTERVAL;
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    propose(&handle, bootstrap(handle.group_id().unwrap())).await;
    // No leader proposes at that level.
    handle.corrupt_state(raise_level(12));
    handle.corrupt_state(register_node(1));
    for hours_ago in 1..=HOURS {
        let command = Command::RecordStatistics {
            node_id: node_id(1),
            stream: SampleStreamId(Uuid::nil()),
            samples: vec![large_sample(hours_ago)],
        };
        handle.corrupt_state(command);
    }
    handle.snapshot().await.unwrap();
    wait_until("a snapshot is written", || {
        handle.status().snapshot.is_some()
    })
    .await;
    manager.shutdown().await;
    let handle = manager.start().await;
    handle.linearizable(test_deadline()).await.unwrap();
    handle
}

fn hourly_windows(handle: &GroupHandle) -> Vec<PackedWindow> {
    let state = handle.stale().state;
    let hours = state.windows_from(WindowTier::FleetHour, 0);
    hours.map(|(_, window)| window).collect()
}

/// Returns the index of the migration's last entry.
async fn finish_migration(handle: &GroupHandle) -> u64 {
    loop {
        let index = propose(handle, Command::Tick).await.index;
        if !handle.stale().state.has_windows_to_close() {
            return index;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_that_has_shrunk_gets_a_new_snapshot() {
    let mut manager = TestManager::new().await;
    let handle = upgrade_with_history(&mut manager).await;
    let index = finish_migration(&handle).await;
    let is_replaced = || handle.status().snapshot >= Some(index);
    wait_until("a snapshot has the smaller state", is_replaced).await;
    manager.crash().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_survives_a_full_disk_and_a_crash() {
    let Some(disk) = SmallDisk::mount(128) else {
        eprintln!("skipped: mounting a small disk needs root");
        return;
    };
    let mut manager = TestManager::in_dir(disk.path()).await;
    let handle = upgrade_with_history(&mut manager).await;
    let history = hourly_windows(&handle);
    let former_bytes = handle.stale().state.series_bytes();
    // The manager is still writing, so a single allocation of the free space could fail.
    std::fs::write(disk.path().join("ballast"), "").unwrap();
    wait_until("the disk is low", || {
        top_up(&disk);
        let alarms = handle.alarms();
        alarms.iter().any(|alarm| alarm.kind == AlarmKind::DiskLow)
    })
    .await;
    propose(&handle, Command::Tick).await;
    assert!(handle.stale().state.has_windows_to_close());
    manager.crash().await;

    let handle = manager.start().await;
    finish_migration(&handle).await;
    assert!(hourly_windows(&handle) == history);
    assert!(handle.stale().state.series_bytes() < former_bytes / 2);
    manager.crash().await;

    disk.free_space();
    let handle = manager.start().await;
    propose(&handle, Command::Tick).await;
    assert!(hourly_windows(&handle) == history);
    manager.crash().await;
}
