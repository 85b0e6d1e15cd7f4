use std::{sync::Weak, time::Duration};

use openraft::{async_runtime::WatchReceiver, errors::Fatal};

use super::{AlarmKind, GroupInner, open::SnapshotSettings};
use crate::{
    rt::{self, Instant},
    types::TypeConfig,
};

/// Snapshot files above are due less often, in bytes.
const LARGE_SNAPSHOT_BYTES: u64 = 16 * 1024 * 1024;
/// Bytes of log for each byte of the newest file. A file is compressed to about a quarter.
const LOG_TO_SNAPSHOT_RATIO: u64 = 4;

/// After one that was not written, unless they are due more often.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// What a new file leaves to the log: a manager ends that cannot write it.
const LOG_HEADROOM_BYTES: u64 = 1024 * 1024;
const MIB: u64 = 1024 * 1024;

/// Has Raft write a snapshot after so many bytes of log or after so long, on every manager by itself.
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
            // A log that was cut beyond the newest file has nothing to give to a follower that is behind.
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
            // It stays due.
            Ok(false) => {}
            Err(_) => return,
        }
    }
}

/// False: there is no room for it.
async fn trigger_snapshot(inner: &GroupInner) -> Result<bool, Fatal<TypeConfig>> {
    if let Some(reason) = inner.snapshot_space_error() {
        inner.shared.snapshot_error.set(reason);
        return Ok(false);
    }
    inner.raft.trigger().snapshot().await.map(|()| true)
}

impl GroupInner {
    /// Why no snapshot may be written now, if so.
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

/// Twice the newest file, because the state may have grown, but no more than its records take uncompressed.
fn required_space(newest_bytes: Option<u64>, state_bytes: u64) -> u64 {
    let grown = newest_bytes.map_or(u64::MAX, |it| it.saturating_mul(2));
    grown.min(state_bytes).saturating_add(LOG_HEADROOM_BYTES)
}

/// Bytes of log after which a snapshot is due, where the newest file has so many. Each writes the whole state, so a large
/// one is written after more: what snapshots cost then stays a share of what is written anyway.
fn scaled_threshold(threshold_bytes: u64, newest_bytes: u64) -> u64 {
    match newest_bytes {
        ..=LARGE_SNAPSHOT_BYTES => threshold_bytes,
        _ => threshold_bytes.max(newest_bytes.saturating_mul(LOG_TO_SNAPSHOT_RATIO)),
    }
}

/// What was set aside wants to be looked at and then deleted; until then the alarm stays.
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

/// Where the log stood at the last snapshot.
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
