//! Tests when the write-behind rewrites its store, and that it recovers from a full disk.

use krakend_domain::LogEntry;
use krakend_storage::{DiskSpace, LogPosition};
use krakend_test_tools::block_until;

use super::*;
use crate::store::{footprint, small_disk, state_hash};

/// Each entry after the first adds a document of 256 KiB.
fn apply(shared: &SharedAppliedState, write_behind: &WriteBehind, index: u64) {
    let command = match index {
        1 => footprint::bootstrap(),
        index => footprint::publish(index - 1),
    };
    let entry = LogEntry {
        time_ms: 1,
        command,
    };
    let mut current = shared.write();
    let outcome = current.state.apply(index, &entry);
    outcome.result.expect("applied");
    current.last_applied = Some(codec::log_id(LogPosition { term: 1, index }));
    current.unwritten.extend(outcome.changed);
    current.unwritten.is_dirty = true;
    drop(current);
    write_behind.record_applied(0);
}

#[test]
fn only_a_large_share_of_a_large_state_is_written_as_a_new_store() {
    let is_cheaper =
        |changed_mib: u64, state_mib: u64| is_rewrite_cheaper(changed_mib << 20, state_mib << 20);
    assert!(is_cheaper(200, 500));
    assert!(!is_cheaper(100, 500));
    assert!(!is_cheaper(10, 12));
}

#[test]
fn the_state_is_written_again_once_its_disk_has_room() {
    let Some(disk) = small_disk::SmallDisk::mount(32) else {
        eprintln!("skipped: mounting a small disk needs root");
        return;
    };
    let dir = disk.path().join("state");
    let (store, current) = WriteBehind::load(&dir).expect("opened");
    let shared = SharedAppliedState::new(current);
    let write_behind = WriteBehind::start(store, shared.clone()).expect("started");
    (1..=9).for_each(|index| apply(&shared, &write_behind, index));
    block_until("it is written", || write_behind.bytes() > 8 * 256 * 1024);
    disk.fill();
    (10..=20).for_each(|index| apply(&shared, &write_behind, index));
    block_until("the writer says that it cannot", || {
        shared.state_error.reason().is_some()
    });
    let available_bytes = DiskSpace::of(disk.path()).unwrap().available;
    assert!(available_bytes >= 512 * 1024, "the log has lost its space");
    (21..=30).for_each(|index| apply(&shared, &write_behind, index));
    let dirty_keys = shared.read().unwritten.keys.clone().into_sorted();
    assert!(dirty_keys.is_empty(), "all is written anew: {dirty_keys:?}");
    disk.free_space();
    block_until("it is written again", || {
        shared.state_error.reason().is_none()
    });
    apply(&shared, &write_behind, 31);
    write_behind.close();
    let (_, written) = WriteBehind::load(&dir).expect("opened again");
    let applied = shared.read();
    assert_eq!(written.last_applied, applied.last_applied);
    assert_eq!(state_hash(&written.state), state_hash(&applied.state));
}

#[test]
fn a_start_on_a_disk_without_any_space_leaves_sled_closed() {
    let Some(disk) = small_disk::SmallDisk::mount(8) else {
        eprintln!("skipped: mounting a small disk needs root");
        return;
    };
    std::fs::write(disk.path().join("ballast"), vec![0; 9 << 20]).unwrap_err();
    let dir = disk.path().join("state");
    let (store, current) = WriteBehind::load(&dir).expect("opened");
    let shared = SharedAppliedState::new(current);
    let write_behind = WriteBehind::start(store, shared.clone()).expect("started");
    apply(&shared, &write_behind, 1);
    block_until("the write fails", || shared.state_error.reason().is_some());
    assert!(!dir.join("db").exists());
    disk.free_space();
    block_until("it is written", || shared.state_error.reason().is_none());
    write_behind.close();
    let (_, written) = WriteBehind::load(&dir).expect("opened again");
    assert_eq!(written.last_applied, shared.read().last_applied);
}

#[test]
fn a_start_ends_even_if_reading_sled_fills_the_disk() {
    let Some(disk) = small_disk::SmallDisk::mount(64) else {
        eprintln!("skipped: mounting a small disk needs root");
        return;
    };
    // Together with the position, the fingerprint and a pack, one of these counts leaves a leaf that the next read has to split.
    for documents in 13..=15 {
        let dir = disk.path().join("state");
        let shared = SharedAppliedState::new(AppliedState::default());
        for index in 1..=1 + documents {
            apply(&shared, &WriteBehind::disabled(), index);
        }
        let store = StateStore::recreate(&dir).expect("created");
        write(&store, shared.read().clone()).expect("written");
        drop(store);
        let spare = disk.path().join("spare");
        std::fs::write(&spare, vec![0; 2 << 20]).unwrap();
        disk.fill();
        std::fs::remove_file(spare).unwrap();

        let starting = std::thread::spawn(move || WriteBehind::load(&dir).map(drop));
        block_until("the start ends", || starting.is_finished());
        starting.join().unwrap().expect("opened");
        disk.free_space();
    }
}

#[test]
fn a_state_that_outgrew_its_disk_is_written_again_once_it_has_shrunk() {
    let Some(disk) = small_disk::SmallDisk::mount(16) else {
        eprintln!("skipped: mounting a small disk needs root");
        return;
    };
    let (store, current) = WriteBehind::load(&disk.path().join("state")).expect("opened");
    let shared = SharedAppliedState::new(current);
    let write_behind = WriteBehind::start(store, shared.clone()).expect("started");
    (1..=2).for_each(|index| apply(&shared, &write_behind, index));
    let small = shared.read().state.clone();
    (3..=70).for_each(|index| apply(&shared, &write_behind, index));
    block_until("its size is known", || write_behind.bytes() > 16 << 20);
    assert!(shared.state_error.reason().is_some());
    shared.write().state = small;
    block_until("it is written", || shared.state_error.reason().is_none());
    assert!(write_behind.bytes() < 1 << 20);
    write_behind.close();
}
