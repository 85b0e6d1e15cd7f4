//! Tests of writing, receiving, pruning and verifying snapshot files.

use std::fs;

use super::*;
use crate::{LogPosition, SnapshotError};

fn position_at(index: u64) -> LogPosition {
    LogPosition { term: 1, index }
}

fn records(count: u32) -> Vec<(Vec<u8>, Vec<u8>)> {
    (0..count)
        .map(|n| (n.to_be_bytes().to_vec(), format!("value {n}").into_bytes()))
        .collect()
}

#[test]
fn a_snapshot_comes_back_and_the_newest_two_stay() {
    let dir = tempfile::tempdir().unwrap();
    let files = SnapshotFiles::open(dir.path()).unwrap();
    assert_eq!(files.newest().unwrap(), None);
    for index in 1..=4 {
        files
            .write(position_at(index), b"meta", records(1000))
            .unwrap();
    }
    let retained: Vec<_> = files.list().unwrap().iter().map(|it| it.position).collect();
    assert_eq!(retained, [position_at(4), position_at(3)]);
    let newest = files.newest().unwrap().unwrap();
    let reader = SnapshotReader::open(&newest.path).unwrap();
    assert_eq!(reader.meta(), b"meta");
    let read: Result<Vec<_>, _> = reader.collect();
    assert_eq!(read.unwrap(), records(1000));
}

#[test]
fn an_aborted_snapshot_leaves_no_file() {
    let dir = tempfile::tempdir().unwrap();
    let files = SnapshotFiles::open(dir.path()).unwrap();
    let broken = records(3).into_iter().chain(std::iter::from_fn(|| {
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "it is begun");
        panic!("on purpose")
    }));
    let write = || files.write(position_at(1), b"", broken);
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(write)).unwrap_err();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn snapshots_can_be_written_and_listed_concurrently() {
    let dir = tempfile::tempdir().unwrap();
    let files = &SnapshotFiles::open(dir.path()).unwrap();
    let write = |term| {
        for index in 1..=40 {
            let position = LogPosition { term, index };
            let file = files.write(position, b"", records(3)).unwrap();
            assert_eq!(file.position, position);
        }
    };
    std::thread::scope(|scope| {
        let writers = [1, 2, 3].map(|term| scope.spawn(move || write(term)));
        while writers.iter().any(|it| !it.is_finished()) {
            files.list().unwrap();
            files.newest_verified(drop).unwrap();
        }
    });
    assert_eq!(files.newest().unwrap().unwrap().position.index, 40);
}

#[test]
fn a_snapshot_just_written_is_not_pruned_even_if_newer_ones_exist() {
    let dir = tempfile::tempdir().unwrap();
    let files = SnapshotFiles::open(dir.path()).unwrap();
    for index in [8, 9, 1] {
        let written = files.write(position_at(index), b"", records(3)).unwrap();
        assert!(written.path.exists(), "{index}");
    }
    files.write(position_at(10), b"", records(3)).unwrap();
    assert_eq!(files.list().unwrap().len(), 2);
}

#[test]
fn records_of_any_size_come_back_in_their_order() {
    let dir = tempfile::tempdir().unwrap();
    let files = SnapshotFiles::open(dir.path()).unwrap();
    let buffer_bytes = 128 * 1024;
    let sizes = [
        0,
        1,
        buffer_bytes - 20,
        buffer_bytes,
        7,
        buffer_bytes + 1,
        3 * buffer_bytes,
        0,
        60_000,
        70_000,
    ];
    let records: Vec<_> = (0_u8..)
        .zip(sizes)
        .map(|(n, size)| (vec![n], vec![n; size]))
        .collect();
    let file = files.write(position_at(1), b"", records.clone()).unwrap();
    let read: Result<Vec<_>, _> = SnapshotReader::open(&file.path).unwrap().collect();
    assert_eq!(read.unwrap(), records);
}

#[test]
fn a_received_snapshot_is_verified_before_it_counts() {
    let dir = tempfile::tempdir().unwrap();
    let files = SnapshotFiles::open(dir.path()).unwrap();
    let sent = files.write(position_at(7), b"meta", records(500)).unwrap();
    let content = fs::read(&sent.path).unwrap();
    let mut incoming = files.receive().unwrap();
    incoming.write(&content[..100]).unwrap();
    incoming.write(&content[100..]).unwrap();
    files.accept(incoming, position_at(8)).unwrap();
    let mut incoming = files.receive().unwrap();
    incoming.write(&content[..content.len() - 1]).unwrap();
    let error = files.accept(incoming, position_at(9)).unwrap_err();
    assert!(matches!(error, SnapshotError::Damaged { .. }), "{error}");
    assert_eq!(files.newest().unwrap().unwrap().position, position_at(8));
    let remaining = fs::read_dir(dir.path()).unwrap().count();
    assert_eq!(remaining, 2, "nothing temporary stays");
}

#[test]
fn any_flipped_byte_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let files = SnapshotFiles::open(dir.path()).unwrap();
    let file = files.write(position_at(1), b"meta", records(20)).unwrap();
    let content = fs::read(&file.path).unwrap();
    for byte in 0..content.len() {
        let mut flipped = content.clone();
        flipped[byte] ^= 0x20;
        fs::write(&file.path, &flipped).unwrap();
        let read = SnapshotReader::open(&file.path)
            .and_then(|reader| reader.collect::<Result<Vec<_>, _>>());
        if let Ok(read) = read {
            // Some bits of the zstd frame header do not affect the content.
            assert_eq!(read, records(20), "byte {byte}");
        }
    }
}

#[test]
fn a_damaged_snapshot_is_set_aside_and_the_one_before_it_is_used() {
    let dir = tempfile::tempdir().unwrap();
    let files = SnapshotFiles::open(dir.path()).unwrap();
    for index in 1..=2 {
        files
            .write(position_at(index), b"meta", records(200))
            .unwrap();
    }
    let newest = files.newest().unwrap().unwrap();
    let mut content = fs::read(&newest.path).unwrap();
    let middle = content.len() / 2;
    content[middle] ^= 1;
    fs::write(&newest.path, &content).unwrap();
    let mut reports = Vec::new();
    let found = files
        .newest_verified(|it| reports.push(it))
        .unwrap()
        .unwrap();
    assert_eq!(found.position, position_at(1));
    let name = newest.path.display().to_string();
    assert!(
        reports.len() == 1 && reports[0].contains(&name),
        "{reports:?}"
    );
    assert_eq!(files.newest().unwrap().unwrap().position, position_at(1));
    let quarantined = files.damaged().unwrap();
    assert_eq!(quarantined.len(), 1);
    assert_eq!(fs::read(&quarantined[0]).unwrap(), content);
    // A truncated snapshot is quarantined too, which leaves no usable one.
    fs::write(&found.path, &fs::read(&found.path).unwrap()[..40]).unwrap();
    assert_eq!(files.newest_verified(drop).unwrap(), None);
    assert_eq!(files.damaged().unwrap().len(), 2);
}
