//! Tests of the Raft log's durability, crash recovery and detection of corruption.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::*;
use crate::LogStoreError;

fn position(term: u64, index: u64) -> LogPosition {
    LogPosition { term, index }
}

fn records(term: u64, indexes: std::ops::Range<u64>) -> Vec<LogRecord> {
    indexes
        .map(|index| LogRecord {
            position: position(term, index),
            bytes: Bytes::from(format!("entry {index}").into_bytes()),
        })
        .collect()
}

fn vote(term: u64) -> VoteRecord {
    VoteRecord {
        term,
        committed: true,
        bytes: vec![term as u8; 17],
    }
}

async fn append(log: &LogStore, records: Vec<LogRecord>) -> std::io::Result<()> {
    let (sender, receiver) = oneshot::channel();
    log.append(records, |result| drop(sender.send(result)))
        .await?;
    receiver.await.expect("the callback is always called")
}

fn open(dir: &Path) -> Result<LogStore, LogStoreError> {
    LogStore::open(dir, LogSettings::default())
}

fn log_file(dir: &Path) -> PathBuf {
    log_files(dir).remove(0)
}

#[tokio::test]
async fn everything_acknowledged_is_there_after_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    log.save_vote(vote(3)).await.unwrap();
    append(&log, records(3, 0..100)).await.unwrap();
    log.save_committed(position(3, 50)).await.unwrap();
    log.truncate_after(Some(position(3, 89))).await.unwrap();
    log.purge(position(3, 9)).await.unwrap();
    log.close().await;
    let log = open(dir.path()).unwrap();
    let summary = log.summary().await.unwrap();
    assert_eq!(summary.last, Some(position(3, 89)));
    assert_eq!(summary.purged, Some(position(3, 9)));
    assert_eq!(summary.committed, Some(position(3, 50)));
    assert_eq!(summary.vote, Some(vote(3)));
    let read = log.read(0, 1000, usize::MAX).await.unwrap();
    assert_eq!(read, records(3, 10..90));
    log.close().await;
}

#[tokio::test]
async fn a_snapshot_replaces_a_shorter_tail_of_a_higher_term() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    append(&log, records(1, 0..5)).await.unwrap();
    log.save_committed(position(1, 4)).await.unwrap();
    log.purge(position(1, 2)).await.unwrap();
    append(&log, records(5, 5..7)).await.unwrap();
    log.purge(position(3, 20)).await.unwrap();
    append(&log, records(3, 21..23)).await.unwrap();
    log.close().await;
    let log = open(dir.path()).unwrap();
    assert_eq!(log.summary().await.unwrap().last, Some(position(3, 22)));
    let read = log.read(0, 100, usize::MAX).await.unwrap();
    assert_eq!(read, records(3, 21..23));
    log.close().await;
}

#[tokio::test]
async fn a_read_ends_at_its_byte_limit_but_never_empty() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    append(&log, records(1, 0..10)).await.unwrap();
    assert_eq!(log.read(2, 9, 1).await.unwrap(), records(1, 2..3));
    assert_eq!(log.read(2, 9, 14).await.unwrap(), records(1, 2..4));
    log.close().await;
}

#[tokio::test]
async fn nothing_is_acknowledged_after_a_failed_fsync() {
    let dir = tempfile::tempdir().unwrap();
    let fault = DiskFaultInjector::default();
    let settings = LogSettings {
        fault: Some(fault.clone()),
        ..LogSettings::default()
    };
    let log = LogStore::open(dir.path(), settings).unwrap();
    append(&log, records(1, 0..1)).await.unwrap();
    fault.fail();
    append(&log, records(1, 1..2)).await.unwrap_err();
    append(&log, records(1, 2..3)).await.unwrap_err();
    log.save_vote(vote(9)).await.unwrap_err();
    log.close().await;
}

#[tokio::test]
async fn a_torn_tail_is_cut_and_the_rest_kept() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    append(&log, records(1, 0..10)).await.unwrap();
    log.close().await;
    let path = log_file(dir.path());
    let mut content = fs::read(&path).unwrap();
    content.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0]);
    fs::write(&path, content).unwrap();
    let log = open(dir.path()).unwrap();
    assert_eq!(log.summary().await.unwrap().last, Some(position(1, 9)));
    append(&log, records(1, 10..11)).await.unwrap();
    log.close().await;
    open(dir.path()).unwrap().close().await;
}

#[tokio::test]
async fn a_flipped_bit_or_a_short_file_is_named_and_not_cut() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    append(&log, records(1, 0..50)).await.unwrap();
    log.close().await;
    let path = log_file(dir.path());
    let good = fs::read(&path).unwrap();
    let mut flipped = good.clone();
    flipped[good.len() / 2] ^= 16;
    for damaged in [flipped, good[..good.len() / 2].to_vec(), Vec::new()] {
        fs::write(&path, &damaged).unwrap();
        let error = open(dir.path()).unwrap_err();
        assert!(
            matches!(&error, LogStoreError::Damaged { file, .. } if *file == path),
            "{error}"
        );
        assert_eq!(fs::read(&path).unwrap(), damaged);
    }
    fs::remove_file(&path).unwrap();
    assert!(matches!(
        open(dir.path()),
        Err(LogStoreError::Damaged { .. })
    ));
}

#[tokio::test]
async fn the_newer_copy_of_the_vote_wins() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    log.save_vote(vote(4)).await.unwrap();
    log.close().await;
    super::vote_file::write(dir.path(), &vote(5)).unwrap();
    let log = open(dir.path()).unwrap();
    assert_eq!(log.summary().await.unwrap().vote, Some(vote(5)));
    log.close().await;
    fs::write(dir.path().join("vote"), b"nonsense").unwrap();
    let log = open(dir.path()).unwrap();
    assert_eq!(log.summary().await.unwrap().vote, Some(vote(5)));
    log.close().await;
}

/// Writes a log that spans several small files, and returns their paths.
async fn write_multi_file_log(dir: &Path) -> Vec<PathBuf> {
    let settings = LogSettings {
        file_bytes: 1000,
        ..LogSettings::default()
    };
    let log = LogStore::open(dir, settings).unwrap();
    for n in 0..10 {
        append(&log, records(1, n * 10..n * 10 + 10)).await.unwrap();
    }
    log.close().await;
    let files = log_files(dir);
    assert!(files.len() >= 3, "{files:?}");
    files
}

#[tokio::test]
async fn a_flipped_bit_in_any_log_file_is_named_with_its_record() {
    let dir = tempfile::tempdir().unwrap();
    for file in write_multi_file_log(dir.path()).await {
        let good = fs::read(&file).unwrap();
        let mut flipped = good.clone();
        flipped[good.len() * 2 / 3] ^= 4;
        fs::write(&file, &flipped).unwrap();
        let error = open(dir.path()).unwrap_err();
        assert!(
            matches!(&error, LogStoreError::Damaged { file: reported, .. } if *reported == file),
            "{error}"
        );
        assert!(error.to_string().contains("record"), "{error}");
        fs::write(&file, &good).unwrap();
    }
    open(dir.path()).unwrap().close().await;
}

#[tokio::test]
async fn any_missing_log_file_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    for file in write_multi_file_log(dir.path()).await {
        let moved = dir.path().join("away");
        fs::rename(&file, &moved).unwrap();
        let error = open(dir.path()).unwrap_err();
        assert!(error.is_damage(), "{}: {error}", file.display());
        fs::rename(&moved, &file).unwrap();
    }
    open(dir.path()).unwrap().close().await;
}

#[tokio::test]
async fn a_hanging_read_counts_as_a_disk_stall() {
    let dir = tempfile::tempdir().unwrap();
    let fault = DiskFaultInjector::default();
    let settings = LogSettings {
        fault: Some(fault.clone()),
        ..LogSettings::default()
    };
    let log = LogStore::open(dir.path(), settings).unwrap();
    append(&log, records(1, 0..1)).await.unwrap();
    // Wait until the log thread is idle.
    while log.stalled_for() > Duration::ZERO {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    fault.hang_reads(true);
    let pause = Duration::from_millis(50);
    let reading = log.read(0, 1, 0);
    tokio::time::timeout(2 * pause, reading).await.unwrap_err();
    assert!(log.stalled_for() >= pause, "{:?}", log.stalled_for());
    fault.hang_reads(false);
    assert_eq!(log.read(0, 1, 0).await.unwrap(), records(1, 0..1));
    log.close().await;
}

/// Writes a log of several files and returns their content while it is still open. A killed process leaves this state, without
/// the watermark of a clean shutdown.
async fn files_after_kill(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let settings = LogSettings {
        file_bytes: 600,
        ..LogSettings::default()
    };
    let log = LogStore::open(dir, settings).unwrap();
    let mut entries = 0;
    while log_files(dir).len() < 5 {
        append(&log, records(1, entries..entries + 1))
            .await
            .unwrap();
        entries += 1;
    }
    let found = log_files(dir).into_iter().map(|path| {
        let content = fs::read(&path).unwrap();
        (path, content)
    });
    let found: Vec<_> = found.collect();
    log.close().await;
    fs::remove_file(dir.join("watermark")).unwrap();
    found
}

fn log_files(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("wal")).unwrap();
    let paths = files.map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|it| it == "wal"))
        .collect();
    paths.sort();
    paths
}

/// Replaces all log files with the given ones, and removes the watermark.
fn replace_log_files(dir: &Path, files: &[(&PathBuf, &[u8])]) {
    for path in log_files(dir) {
        fs::remove_file(path).unwrap();
    }
    for (path, content) in files {
        fs::write(path, content).unwrap();
    }
    let _ = fs::remove_file(dir.join("watermark"));
}

/// The engine creates the next file before the previous one is completely written.
#[tokio::test]
async fn the_log_opens_after_a_kill_at_any_point_of_a_file_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let files = files_after_kill(dir.path()).await;
    for torn in 1..files.len() {
        let (path, content) = &files[torn];
        let mut last = 0;
        for length in (0..=content.len()).step_by(11) {
            // The further the disk was behind, the more empty files follow the torn one.
            for empty_files in 0..files.len() - torn {
                let whole = files[..torn].iter().map(|(path, it)| (path, &it[..]));
                let empty = files[torn + 1..][..empty_files].iter();
                let empty = empty.map(|(path, _)| (path, &[][..]));
                let torn = std::iter::once((path, &content[..length]));
                let set: Vec<_> = whole.chain(torn).chain(empty).collect();
                replace_log_files(dir.path(), &set);
                let case = format!("{} to {length}, then {empty_files}", path.display());
                let log = open(dir.path()).unwrap_or_else(|error| panic!("{case}: {error}"));
                let found = log.read(0, 1_000, usize::MAX).await.unwrap();
                let count = found.len() as u64;
                assert_eq!(found, records(1, 0..count), "{case}");
                assert!(count >= last, "{case}: {count} entries, {last} before");
                last = count;
                append(&log, records(2, count..count + 1)).await.unwrap();
                log.close().await;
                let log = open(dir.path()).unwrap();
                let summary = log.summary().await.unwrap();
                assert_eq!(summary.last, Some(position(2, count)), "{case}");
                log.close().await;
            }
        }
    }
}

#[tokio::test]
async fn a_file_that_ends_early_before_one_with_content_is_damaged_and_so_is_one_that_had_been_fsynced()
 {
    let dir = tempfile::tempdir().unwrap();
    let files = files_after_kill(dir.path()).await;
    let assert_damaged = |file: &Path| match open(dir.path()) {
        Err(LogStoreError::Damaged { file: reported, .. }) => assert_eq!(reported, file),
        other => panic!("{other:?}"),
    };
    for short in 0..files.len() - 1 {
        let mut set: Vec<_> = files.iter().map(|(path, it)| (path, &it[..])).collect();
        let whole = set[short].1;
        set[short].1 = &whole[..whole.len() - 1];
        replace_log_files(dir.path(), &set);
        assert_damaged(&files[short].0);
    }
    // The last file is empty, and the previous one ends before the watermark.
    let mut set: Vec<_> = files.iter().map(|(path, it)| (path, &it[..])).collect();
    let end: usize = files[..files.len() - 1]
        .iter()
        .map(|(_, it)| it.len())
        .sum();
    let [.., short, last] = &mut set[..] else {
        panic!("files");
    };
    let whole = short.1;
    (short.1, last.1) = (&whole[..whole.len() - 1], &[]);
    let (short, last) = (short.0.clone(), last.0.clone());
    replace_log_files(dir.path(), &set);
    super::watermark::write(dir.path(), end as u64).unwrap();
    assert_damaged(&short);
    // Now the watermark shows that the empty last file once had content.
    fs::write(&short, whole).unwrap();
    super::watermark::write(dir.path(), end as u64 + 1).unwrap();
    assert_damaged(&last);
}
