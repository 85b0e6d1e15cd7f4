//! Decides when to write a snapshot, and checks that the disk has space for it.

use std::{sync::Weak, time::Duration};

use openraft::{async_runtime::WatchReceiver, errors::Fatal};

use super::{AlarmKind, GroupInner, open::SnapshotSettings};
use crate::{
    rt::{self, Instant},
    types::TypeConfig,
};

/// Snapshots larger than this are written less often.
const LARGE_SNAPSHOT_BYTES: u64 = 16 * 1024 * 1024;
/// A large snapshot is due after this many log bytes per byte of the newest snapshot file. Compression shrinks a snapshot to
/// about a quarter.
const LOG_TO_SNAPSHOT_RATIO: u64 = 4;

/// Delay before retrying a failed snapshot, unless the configured interval is shorter.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Disk space that a new snapshot must leave free for the log, because a manager stops if it cannot write its log.
const LOG_HEADROOM_BYTES: u64 = 1024 * 1024;
const MIB: u64 = 1024 * 1024;

/// Triggers a snapshot when enough log bytes or time have accumulated. Every manager does this independently.
pub(super) async fn run(inner: Weak<GroupInner>, settings: SnapshotSettings) {
    let mut ticker = rt::interval(settings.poll_interval);
    let mut last = LastSnapshot::default();
    loop {
        ticker.tick().await;
        let Some(inner) = inner.upgrade() else { return };
        update_damaged_files_alarm(&inner).await;
        let Ok(summary) = inner.log.summary().await else {
            return;
        };
        let (applied, snapshot, purged) = {
            let metrics = inner.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.last_applied, metrics.snapshot, metrics.purged)
        };
        let Some(since) = last.at else {
            last = LastSnapshot {
                at: Some(Instant::now()),
                bytes: summary.end_offset,
            };
            // If the log was purged beyond the newest snapshot, a lagging follower could not catch up, so write one now.
            if purged > snapshot && trigger_snapshot(&inner).await.is_err() {
                return;
            }
            continue;
        };
        let last_error = &inner.shared.snapshot_error;
        if applied <= snapshot {
            last_error.clear();
            continue;
        }
        let written = summary.end_offset.saturating_sub(last.bytes);
        let newest = inner.files.newest().ok().flatten();
        let threshold_bytes =
            scaled_threshold(settings.threshold_bytes, newest.map_or(0, |it| it.bytes));
        let interval = match last_error.reason() {
            Some(_) => settings.interval.min(RETRY_DELAY),
            None => settings.interval,
        };
        if written < threshold_bytes && since.elapsed() < interval {
            continue;
        }
        match trigger_snapshot(&inner).await {
            Ok(true) => {
                last = LastSnapshot {
                    at: Some(Instant::now()),
                    bytes: summary.end_offset,
                };
            }
            // There is not enough space. The snapshot stays due and is retried at the next tick.
            Ok(false) => {}
            Err(_) => return,
        }
    }
}

/// Returns `false` if there is not enough disk space for a snapshot.
async fn trigger_snapshot(inner: &GroupInner) -> Result<bool, Fatal<TypeConfig>> {
    if let Some(reason) = inner.snapshot_space_error() {
        inner.shared.snapshot_error.set(reason);
        return Ok(false);
    }
    inner.raft.trigger().snapshot().await.map(|()| true)
}

impl GroupInner {
    /// Returns an error message if there is not enough disk space for a snapshot.
    pub(super) fn snapshot_space_error(&self) -> Option<String> {
        let stats = *self.disk.borrow();
        let available = stats.available_bytes?;
        let newest = stats.snapshot.map(|it| it.bytes);
        let required = required_space(newest, self.write_behind.bytes());
        (available < required).then(|| {
            format!(
                "{} MiB are available on the disk of {}, and a snapshot may need {} MiB: free some space",
                available / MIB,
                self.local.data_dir().display(),
                required.div_ceil(MIB)
            )
        })
    }
}

/// Estimates the space for the next snapshot: twice the newest file, because the state may have grown, but at most the
/// uncompressed size of the records. Adds headroom for the log.
fn required_space(newest_bytes: Option<u64>, state_bytes: u64) -> u64 {
    let grown = newest_bytes.map_or(u64::MAX, |it| it.saturating_mul(2));
    grown.min(state_bytes).saturating_add(LOG_HEADROOM_BYTES)
}

/// Returns the number of log bytes after which a snapshot is due, given the newest snapshot's size. Each snapshot writes the
/// whole state, so the threshold grows with the state. That keeps snapshot I/O proportional to log I/O.
fn scaled_threshold(threshold_bytes: u64, newest_bytes: u64) -> u64 {
    match newest_bytes {
        ..=LARGE_SNAPSHOT_BYTES => threshold_bytes,
        _ => threshold_bytes.max(newest_bytes.saturating_mul(LOG_TO_SNAPSHOT_RATIO)),
    }
}

/// Keeps an alarm raised until an operator has inspected and deleted the damaged files that were set aside.
async fn update_damaged_files_alarm(inner: &GroupInner) {
    let (dir, files) = (inner.local.data_dir().to_owned(), inner.files.clone());
    let damaged = rt::spawn_blocking(move || {
        let mut damaged = krakend_storage::quarantine_dirs(&dir).unwrap_or_default();
        damaged.extend(files.damaged().unwrap_or_default());
        damaged
    });
    let damaged = damaged.await.unwrap_or_default();
    if damaged.is_empty() {
        return inner.alarms.clear(AlarmKind::DamagedFiles);
    }
    let names: Vec<_> = damaged.iter().map(|it| it.display().to_string()).collect();
    inner.alarms.raise(
        AlarmKind::DamagedFiles,
        format!(
            "damaged files were found and set aside; check this machine's disk and memory, then delete {}",
            names.join(", ")
        ),
    );
}

/// The time and the log's byte offset when the last snapshot was triggered.
#[derive(Default)]
struct LastSnapshot {
    at: Option<Instant>,
    bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_state_is_written_after_as_much_log_as_it_is_large() {
        let threshold = 64 << 20;
        assert_eq!(scaled_threshold(threshold, 0), threshold);
        assert_eq!(scaled_threshold(threshold, LARGE_SNAPSHOT_BYTES), threshold);
        assert_eq!(scaled_threshold(threshold, 100 << 20), 400 << 20);
        assert_eq!(scaled_threshold(1, LARGE_SNAPSHOT_BYTES), 1);
    }

    #[test]
    fn a_state_that_has_shrunk_needs_no_more_room_than_it_takes() {
        let space = |newest, state| required_space(newest, state) - LOG_HEADROOM_BYTES;
        assert_eq!(space(Some(10 << 20), 100 << 20), 20 << 20);
        assert_eq!(space(Some(10 << 20), 3 << 20), 3 << 20);
        assert_eq!(space(None, 100 << 20), 100 << 20);
    }
}
