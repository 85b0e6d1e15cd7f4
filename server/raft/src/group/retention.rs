//! Decides when a snapshot is due and how much of the log is purged, so that the log fits its disk.

use std::time::Duration;

use krakend_storage::ClosedLogFile;

const MIB: u64 = 1024 * 1024;
/// Snapshots larger than this are written less often.
const LARGE_SNAPSHOT_BYTES: u64 = 16 * MIB;
/// A large snapshot is due after this many log bytes per byte of the newest snapshot file. Each snapshot writes the whole state,
/// so this keeps snapshot I/O a fraction of log I/O.
const LOG_TO_SNAPSHOT_RATIO: u64 = 4;
/// The entries that no snapshot covers may take the disk's capacity divided by this.
const UNCOVERED_DISK_DIVISOR: u64 = 8;
/// The entries that a snapshot covers may take the disk's capacity divided by this.
const COVERED_DISK_DIVISOR: u64 = 16;
/// The threshold while space is low: one log file, which is the least that a purge can free.
const LOW_DISK_THRESHOLD_BYTES: u64 = 16 * MIB;

/// When snapshots are written, and how much of the log is retained afterwards.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotSettings {
    /// A snapshot is due after this many bytes have been appended to the log.
    pub threshold_bytes: u64,
    /// A snapshot is also due this long after the previous one, if any entry was applied since.
    pub interval: Duration,
    /// Maximum number of entries retained behind a snapshot, so that a manager that was down briefly can catch up from the log.
    pub keep_entries: u64,
    /// Maximum size of the entries retained behind a snapshot.
    pub keep_bytes: u64,
    /// How often to check whether a snapshot or a purge is due.
    pub poll_interval: Duration,
}

impl Default for SnapshotSettings {
    fn default() -> Self {
        Self {
            threshold_bytes: 64 * MIB,
            interval: Duration::from_secs(6 * 3_600),
            keep_entries: 100_000,
            keep_bytes: 64 * MIB,
            poll_interval: Duration::from_secs(5),
        }
    }
}

/// The limits of the log, given the settings and the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogLimits {
    /// A snapshot is due when the entries after the newest one reach this size.
    pub uncovered_bytes: u64,
    /// Entries that the newest snapshot covers are purged down to this size.
    pub covered_bytes: u64,
}

/// The facts about the disk that bound the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogDisk {
    /// The space that the data directory takes or can still take.
    pub capacity_bytes: u64,
    /// The size of the newest snapshot file.
    pub snapshot_bytes: u64,
    pub is_low: bool,
}

impl LogLimits {
    pub(super) fn plan(settings: &SnapshotSettings, disk: LogDisk) -> Self {
        let mut uncovered_bytes = settings.threshold_bytes;
        if disk.snapshot_bytes > LARGE_SNAPSHOT_BYTES {
            uncovered_bytes = uncovered_bytes.max(disk.snapshot_bytes * LOG_TO_SNAPSHOT_RATIO);
        }
        let disk_share = disk.capacity_bytes / UNCOVERED_DISK_DIVISOR;
        uncovered_bytes = uncovered_bytes.min(disk_share.max(LOW_DISK_THRESHOLD_BYTES));
        if disk.is_low {
            return Self {
                uncovered_bytes: uncovered_bytes.min(LOW_DISK_THRESHOLD_BYTES),
                covered_bytes: 0,
            };
        }
        let disk_share = disk.capacity_bytes / COVERED_DISK_DIVISOR;
        Self {
            uncovered_bytes,
            covered_bytes: settings.keep_bytes.min(disk_share),
        }
    }

    /// Returns the index up to which the log must be purged, or `None` if it is within its limit.
    pub(super) fn purge_index(&self, files: &[ClosedLogFile], snapshot_index: u64) -> Option<u64> {
        let mut retained_bytes = 0;
        for file in files.iter().rev() {
            if file.last_index > snapshot_index {
                continue;
            }
            retained_bytes += file.bytes;
            if retained_bytes > self.covered_bytes {
                return Some(file.last_index);
            }
        }
        None
    }
}

/// Returns the size of the files that hold only entries after the snapshot. It is a lower bound of the uncovered bytes, for a
/// process that did not write that snapshot itself.
pub(super) fn uncovered_file_bytes(files: &[ClosedLogFile], snapshot_index: u64) -> u64 {
    let uncovered = files.iter().filter(|file| file.last_index > snapshot_index);
    uncovered.skip(1).map(|file| file.bytes).sum()
}

/// Whether the statistics have shrunk so much since the last snapshot that it must be replaced. A manager that installs a snapshot
/// needs the memory for its state, which a lower budget may no longer provide.
pub(super) fn has_shrunk(snapshot_bytes: u64, current_bytes: u64) -> bool {
    snapshot_bytes > current_bytes + (current_bytes / 4).max(MIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE_DISK: LogDisk = LogDisk {
        capacity_bytes: 8_192 * MIB,
        snapshot_bytes: MIB,
        is_low: false,
    };

    fn limits_mib(disk: LogDisk) -> (u64, u64) {
        let limits = LogLimits::plan(&SnapshotSettings::default(), disk);
        (limits.uncovered_bytes / MIB, limits.covered_bytes / MIB)
    }

    /// Ten files of 16 MiB, which end at the entries 100 to 1,000.
    fn files() -> Vec<ClosedLogFile> {
        let file = |number: u64| ClosedLogFile {
            last_index: number * 100,
            bytes: 16 * MIB,
        };
        (1..=10).map(file).collect()
    }

    #[test]
    fn a_large_state_is_written_less_often_as_far_as_the_disk_allows() {
        assert_eq!(limits_mib(LARGE_DISK), (64, 64));
        let large_state = LogDisk {
            snapshot_bytes: 100 * MIB,
            ..LARGE_DISK
        };
        assert_eq!(limits_mib(large_state), (400, 64));
        let small_disk = LogDisk {
            capacity_bytes: 512 * MIB,
            ..large_state
        };
        assert_eq!(limits_mib(small_disk), (64, 32));
    }

    #[test]
    fn a_low_disk_retains_nothing_that_a_snapshot_covers() {
        let low = LogDisk {
            is_low: true,
            ..LARGE_DISK
        };
        assert_eq!(limits_mib(low), (16, 0));
        let limits = LogLimits::plan(&SnapshotSettings::default(), low);
        assert_eq!(limits.purge_index(&files(), 850), Some(800));
    }

    #[test]
    fn only_whole_files_that_the_snapshot_covers_are_purged() {
        let limits = LogLimits::plan(&SnapshotSettings::default(), LARGE_DISK);
        assert_eq!(limits.purge_index(&files(), 850), Some(400));
        assert_eq!(limits.purge_index(&files(), 499), None);
        assert_eq!(limits.purge_index(&[], 850), None);
    }

    #[test]
    fn the_file_in_which_a_snapshot_ends_does_not_count_as_uncovered() {
        assert_eq!(uncovered_file_bytes(&files(), 750), 32 * MIB);
        assert_eq!(uncovered_file_bytes(&files(), 1_000), 0);
    }
}
