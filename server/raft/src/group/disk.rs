//! Handles a disk that is nearly full or has stalled.
//!
//! While free space is below the reserve, [`super::admission`] rejects non-essential commands and [`super::retention`] purges the
//! log. When the disk is almost completely full, a reserve file is released to make space for the essential commands. If log I/O
//! stalls, the manager transfers leadership and stops.

use std::{
    fmt, io,
    path::Path,
    sync::{Arc, Weak},
    time::{Duration, SystemTime},
};

use krakend_storage::{DiskSpace, ReserveFile, SnapshotFiles, directory_bytes};

use super::{AlarmKind, GroupInner, status::report_fatal};
use crate::rt;

const MIB: u64 = 1024 * 1024;
/// Size of the reserve file: enough for many votes, a purge and a small snapshot.
const RESERVE_FILE_BYTES: u64 = 16 * MIB;
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A function that measures the disk space at a path.
pub type DiskProbe = Arc<dyn Fn(&Path) -> io::Result<DiskSpace> + Send + Sync>;

/// Settings for detecting a full or stalled disk.
#[derive(Clone)]
pub struct DiskSettings {
    /// Non-essential writes are rejected when fewer bytes than this are available. `None` means 512 MiB, or 5 % of the disk if
    /// that is less.
    pub reserve_bytes: Option<u64>,
    /// If an fsync or a log read takes longer than this, the manager transfers leadership and stops.
    pub stall_after: Duration,
    /// How often to check for low space and for a stall.
    pub poll_interval: Duration,
    pub probe: DiskProbe,
}

impl fmt::Debug for DiskSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskSettings")
            .field("reserve_bytes", &self.reserve_bytes)
            .field("stall_after", &self.stall_after)
            .finish_non_exhaustive()
    }
}

impl Default for DiskSettings {
    fn default() -> Self {
        Self {
            reserve_bytes: None,
            stall_after: STALL_TIMEOUT,
            poll_interval: Duration::from_secs(1),
            probe: Arc::new(DiskSpace::of),
        }
    }
}

/// The cached result of the latest disk check, so that a status request never waits for a hung disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStats {
    /// Space available to this process on the data directory's disk; `None` before the first check.
    pub available_bytes: Option<u64>,
    /// The size of the file system; `None` before the first check.
    pub total_bytes: Option<u64>,
    pub snapshot: Option<SnapshotStats>,
    pub usage: DiskUsage,
}

impl DiskStats {
    /// The space that the data directory takes or can still take; `None` before the first check.
    pub fn capacity_bytes(&self) -> Option<u64> {
        Some(self.available_bytes? + self.usage.total_bytes())
    }
}

/// The size of the data directory's parts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    pub log_bytes: u64,
    /// The applied state in sled.
    pub state_bytes: u64,
    pub snapshot_bytes: u64,
}

impl DiskUsage {
    fn measure(data_dir: &Path) -> Self {
        Self {
            log_bytes: directory_bytes(&data_dir.join("log")),
            state_bytes: directory_bytes(&data_dir.join("state")),
            snapshot_bytes: directory_bytes(&data_dir.join("snapshots")),
        }
    }

    pub fn total_bytes(&self) -> u64 {
        self.log_bytes + self.state_bytes + self.snapshot_bytes
    }
}

/// Describes the newest snapshot file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotStats {
    /// Index of the last log entry that the snapshot includes.
    pub index: u64,
    pub bytes: u64,
    pub written: SystemTime,
}

fn newest_snapshot(files: &SnapshotFiles) -> Option<SnapshotStats> {
    let newest = files.newest().ok()??;
    let written = std::fs::metadata(&newest.path).and_then(|it| it.modified());
    Some(SnapshotStats {
        index: newest.position.index,
        bytes: newest.bytes,
        written: written.ok()?,
    })
}

/// Monitors the disk for as long as the group is open.
pub(super) async fn run(inner: Weak<GroupInner>, settings: DiskSettings) {
    let mut waited = Duration::ZERO;
    loop {
        rt::sleep(settings.poll_interval).await;
        let Some(inner) = inner.upgrade() else { return };
        inner.update_write_alarms();
        waited = accumulate_stall(waited, inner.log.stalled_for(), settings.poll_interval);
        if waited >= settings.stall_after {
            return inner.stop_on_stalled_disk(waited).await;
        }
        if !inner.check_space_with_timeout(&settings).await {
            return inner.stop_on_stalled_disk(settings.stall_after).await;
        }
    }
}

/// Returns the updated stall time, adding at most one poll interval per check. Time during which the process itself was paused (a
/// stopped process, a suspended machine) must not count against the disk.
fn accumulate_stall(waited: Duration, stalled: Duration, poll_interval: Duration) -> Duration {
    if stalled < poll_interval {
        return stalled;
    }
    waited + poll_interval
}

impl GroupInner {
    /// Raises or clears the alarms for failed snapshot and state writes, which are being retried.
    fn update_write_alarms(&self) {
        let snapshot = self.shared.snapshot_error.reason().map(|reason| {
            format!("cannot write a snapshot, so the log keeps growing. Retrying: {reason}")
        });
        let state = self.shared.state_error.reason().map(|reason| {
            format!("cannot write the applied state to disk, so the next start will take longer. Retrying: {reason}")
        });
        for (kind, message) in [
            (AlarmKind::SnapshotFailing, snapshot),
            (AlarmKind::StateUnwritten, state),
        ] {
            match message {
                Some(message) => self.alarms.raise(kind, message),
                None => self.alarms.clear(kind),
            }
        }
    }

    /// Returns `false` if the free-space check hangs for longer than `stall_after`. The check hangs when the disk does, and that
    /// must not disable stall detection.
    async fn check_space_with_timeout(&self, settings: &DiskSettings) -> bool {
        let mut check = std::pin::pin!(self.check_space(settings));
        let mut waited = Duration::ZERO;
        while rt::timeout(settings.poll_interval, &mut check)
            .await
            .is_err()
        {
            waited += settings.poll_interval;
            if waited >= settings.stall_after {
                return false;
            }
        }
        true
    }

    async fn check_space(&self, settings: &DiskSettings) {
        let dir = self.local.data_dir().to_owned();
        let (probe, reserve) = (settings.probe.clone(), settings.reserve_bytes);
        let files = self.files.clone();
        let check = rt::spawn_blocking(move || {
            let space = probe(&dir)?;
            let reserve = reserve.unwrap_or_else(|| space.default_reserve());
            maintain_reserve_file(&dir, space, reserve);
            let stats = DiskStats {
                available_bytes: Some(space.available),
                total_bytes: Some(space.total),
                snapshot: newest_snapshot(&files),
                usage: DiskUsage::measure(&dir),
            };
            io::Result::Ok((space, reserve, stats))
        });
        let (space, reserve, stats) = match check.await {
            Ok(Ok(stats)) => stats,
            Ok(Err(error)) => return tracing::warn!(%error, "cannot read the disk's free space"),
            Err(_) => return,
        };
        self.disk.send_replace(stats);
        self.local
            .capacities
            .set_own_disk(stats.capacity_bytes().unwrap_or(0));
        // Hysteresis, so that the alarm does not flap with each write.
        let threshold = if self.alarms.is_raised(AlarmKind::DiskLow) {
            reserve + reserve / 10
        } else {
            reserve
        };
        let is_low = space.available < threshold;
        self.local.low_disks.set_own_low(is_low);
        if is_low {
            self.alarms.raise(
                AlarmKind::DiskLow,
                format!(
                    "{} MiB are available on the disk of {}, below the reserve of {} MiB: free some space; until then this manager refuses ordinary writes while it leads",
                    space.available / MIB,
                    self.local.data_dir().display(),
                    reserve / MIB
                ),
            );
        } else {
            self.alarms.clear(AlarmKind::DiskLow);
        }
    }

    /// Transfers leadership if possible and reports a fatal error, which ends the process: the manager can no longer know what is
    /// on its disk.
    async fn stop_on_stalled_disk(self: Arc<Self>, stalled: Duration) {
        let reason = format!(
            "the disk under {} has not answered for {stalled:?}",
            self.local.data_dir().display()
        );
        tracing::error!("{reason}: this manager hands over and stops");
        self.alarms.raise(AlarmKind::DiskStalled, reason.clone());
        if self.is_leader()
            && let Some(successor) = self.successor()
            && let Err(error) = self.transfer(successor).await
        {
            tracing::warn!(%error, "cannot transfer leadership; the others will elect a leader when this manager stops");
        }
        report_fatal(&self, reason);
    }
}

/// Releases the reserve file of a full disk before the data directory is opened, because a start has to write.
pub(super) fn release_reserve_if_full(dir: &Path, settings: &DiskSettings) {
    if (settings.probe)(dir).is_ok_and(|space| space.available < RESERVE_FILE_BYTES)
        && let Err(error) = ReserveFile::new(dir, 0).release()
    {
        tracing::warn!(%error, "cannot release the reserve file");
    }
}

/// Allocates the reserve file while space is plentiful, and releases it just before space runs out.
fn maintain_reserve_file(dir: &Path, space: DiskSpace, reserve: u64) {
    let bytes = RESERVE_FILE_BYTES.min(reserve / 4);
    let file = ReserveFile::new(dir, bytes);
    let is_allocated = file.is_allocated();
    let result = if is_allocated && space.available < bytes {
        tracing::warn!("the disk is full: releasing the reserve file for essential writes");
        file.release()
    } else if !is_allocated && bytes > 0 && space.available >= reserve + 2 * bytes {
        file.allocate()
    } else {
        Ok(())
    };
    if let Err(error) = result {
        tracing::warn!(%error, "cannot maintain the reserve file");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_stood_still_does_not_blame_its_disk() {
        let second = Duration::from_secs(1);
        // The process was paused for eleven seconds during an fsync, which completes right afterwards.
        let waited = accumulate_stall(Duration::ZERO, 11 * second, second);
        assert_eq!(waited, second);
        assert_eq!(
            accumulate_stall(waited, Duration::ZERO, second),
            Duration::ZERO
        );
        // A real stall adds one poll interval with each check.
        let ten = (1..=10).fold(Duration::ZERO, |waited, n| {
            accumulate_stall(waited, n * second, second)
        });
        assert_eq!(ten, 10 * second);
    }
}
