//! Triggers snapshots and purges within the limits that [`super::retention`] plans.

use std::{sync::Weak, time::Duration};

use krakend_storage::LogSummary;
use openraft::{async_runtime::WatchReceiver, errors::Fatal};

use super::{
    AlarmKind, GroupInner,
    retention::{LogDisk, LogLimits, SnapshotSettings, has_shrunk, uncovered_file_bytes},
};
use crate::{
    rt::{self, Instant},
    types::TypeConfig,
};

/// Delay before retrying a failed snapshot, unless the configured interval is shorter.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Disk space that a new snapshot must leave free for the log, because a manager stops if it cannot write its log.
const LOG_HEADROOM_BYTES: u64 = 1024 * 1024;
const MIB: u64 = 1024 * 1024;

/// Keeps the log within its limits. Every manager does this independently.
pub(super) async fn run(inner: Weak<GroupInner>, settings: SnapshotSettings) {
    let mut ticker = rt::interval(settings.poll_interval);
    let mut compactor = LogCompactor {
        settings,
        last_snapshot: None,
        requested_purge: None,
    };
    loop {
        ticker.tick().await;
        let Some(inner) = inner.upgrade() else { return };
        update_damaged_files_alarm(&inner).await;
        let Ok(summary) = inner.log.summary().await else {
            return;
        };
        if compactor.step(&inner, &summary).await.is_err() {
            return;
        }
    }
}

/// Remembers the snapshot and the purge that were triggered last.
struct LogCompactor {
    settings: SnapshotSettings,
    last_snapshot: Option<LastSnapshot>,
    requested_purge: Option<u64>,
}

/// The time, the log's byte offset and the size of the statistics when the last snapshot was triggered.
#[derive(Clone, Copy)]
struct LastSnapshot {
    at: Instant,
    end_offset: u64,
    statistics_bytes: u64,
}

impl LogCompactor {
    async fn step(
        &mut self,
        inner: &GroupInner,
        summary: &LogSummary,
    ) -> Result<(), Fatal<TypeConfig>> {
        let stats = *inner.disk.borrow();
        let disk = LogDisk {
            capacity_bytes: stats.capacity_bytes().unwrap_or(u64::MAX),
            snapshot_bytes: stats.snapshot.map_or(0, |snapshot| snapshot.bytes),
            is_low: inner.local.low_disks.own_low() || inner.snapshot_space_error().is_some(),
        };
        let limits = LogLimits::plan(&self.settings, disk);
        if disk.is_low {
            remove_older_snapshots(inner).await;
        }
        self.purge(inner, summary, limits).await?;
        self.snapshot_if_due(inner, summary, limits).await
    }

    async fn purge(
        &mut self,
        inner: &GroupInner,
        summary: &LogSummary,
        limits: LogLimits,
    ) -> Result<(), Fatal<TypeConfig>> {
        // Raft postpones a purge while a follower is being sent those entries. After one poll interval, that follower gets a
        // snapshot instead.
        let purged = summary.purged.map(|position| position.index);
        if let Some(requested) = self.requested_purge.take()
            && purged < Some(requested)
        {
            inner.local.purge_floor.raise(requested);
        }
        let Some(snapshot) = inner.raft.metrics().borrow_watched().snapshot else {
            return Ok(());
        };
        let Some(index) = limits.purge_index(&summary.closed_files, snapshot.index) else {
            return Ok(());
        };
        self.requested_purge = Some(index);
        inner.raft.trigger().purge_log(index).await
    }

    async fn snapshot_if_due(
        &mut self,
        inner: &GroupInner,
        summary: &LogSummary,
        limits: LogLimits,
    ) -> Result<(), Fatal<TypeConfig>> {
        let (applied, snapshot, purged) = {
            let metrics = inner.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.last_applied, metrics.snapshot, metrics.purged)
        };
        let state = inner.shared.read().state.clone();
        let statistics_bytes = state.series_bytes();
        let Some(last) = self.last_snapshot else {
            let snapshot_index = snapshot.map_or(0, |id| id.index);
            let uncovered_bytes = uncovered_file_bytes(&summary.closed_files, snapshot_index);
            self.last_snapshot = Some(LastSnapshot {
                at: Instant::now(),
                end_offset: summary.end_offset.saturating_sub(uncovered_bytes),
                statistics_bytes,
            });
            // If the log was purged beyond the newest snapshot, a lagging follower could not catch up, so write one now.
            if purged > snapshot {
                trigger_snapshot(inner).await?;
            }
            return Ok(());
        };
        let last_error = &inner.shared.snapshot_error;
        if applied <= snapshot {
            last_error.clear();
            return Ok(());
        }
        let interval = match last_error.reason() {
            Some(_) => self.settings.interval.min(RETRY_DELAY),
            None => self.settings.interval,
        };
        let written_bytes = summary.end_offset.saturating_sub(last.end_offset);
        let is_shrinking = state.has_windows_to_close() || state.has_windows_to_evict();
        let is_oversized = !is_shrinking && has_shrunk(last.statistics_bytes, statistics_bytes);
        let is_due = is_oversized
            || written_bytes >= limits.uncovered_bytes
            || last.at.elapsed() >= interval;
        // Without enough space the snapshot stays due, and is retried at the next poll.
        if is_due && trigger_snapshot(inner).await? {
            self.last_snapshot = Some(LastSnapshot {
                at: Instant::now(),
                end_offset: summary.end_offset,
                statistics_bytes,
            });
        }
        Ok(())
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

/// Gives up the second snapshot, which is only a spare for a damaged newest one.
async fn remove_older_snapshots(inner: &GroupInner) {
    let files = inner.files.clone();
    if let Ok(Err(error)) = rt::spawn_blocking(move || files.remove_older()).await {
        tracing::warn!(%error, "cannot delete the older snapshot");
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_that_has_shrunk_needs_no_more_room_than_it_takes() {
        let space = |newest, state| required_space(newest, state) - LOG_HEADROOM_BYTES;
        assert_eq!(space(Some(10 << 20), 100 << 20), 20 << 20);
        assert_eq!(space(Some(10 << 20), 3 << 20), 3 << 20);
        assert_eq!(space(None, 100 << 20), 100 << 20);
    }
}
