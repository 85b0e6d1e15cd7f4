//! The alarms that a manager raises about its own files, disk and state.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::network::WallClock;

/// A problem with this manager. An alarm stays raised until its cause is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AlarmKind {
    /// Damaged files were set aside and are retained for inspection.
    DamagedFiles,
    /// The log or vote was damaged. This manager has a new id, and waits for it to replace the old one in the membership.
    ReplacingOldId,
    /// This manager's state differs from the majority's, so the manager is quarantined.
    StateDiverged,
    /// Raised by the leader when the managers' state hashes differ.
    StatesDiffer,
    /// Free disk space is below the reserve. While this manager is the leader, the group rejects non-essential writes.
    DiskLow,
    /// The disk does not respond, so this manager is about to stop.
    DiskStalled,
    /// A snapshot is due but could not be written, so the log is not purged.
    SnapshotFailing,
    /// The applied state could not be written to disk. The next start has to rebuild it from the snapshot and the log.
    StateUnwritten,
}

impl AlarmKind {
    /// Returns the stable name of this kind of alarm.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::DamagedFiles => "damaged-files",
            Self::ReplacingOldId => "taking-old-place",
            Self::StateDiverged => "state-diverged",
            Self::StatesDiffer => "states-differ",
            Self::DiskLow => "disk-low",
            Self::DiskStalled => "disk-stalled",
            Self::SnapshotFailing => "snapshot-failing",
            Self::StateUnwritten => "state-unwritten",
        }
    }
}

/// An alarm that is currently raised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    pub kind: AlarmKind,
    /// Describes the problem, where it is, and what the operator should do.
    pub message: String,
    /// When the alarm was first raised, in UTC milliseconds by this manager's clock.
    pub since_ms: u64,
}

/// The alarms that this manager has raised locally, at most one of each kind.
pub(crate) struct ActiveAlarms {
    clock: WallClock,
    raised: Mutex<BTreeMap<AlarmKind, Alarm>>,
}

impl ActiveAlarms {
    pub(crate) fn new(clock: WallClock) -> Self {
        Self {
            clock,
            raised: Mutex::default(),
        }
    }

    /// Raises an alarm, or updates its message if it is already raised.
    pub(crate) fn raise(&self, kind: AlarmKind, message: String) {
        let mut raised = self.raised.lock();
        let since_ms = raised
            .get(&kind)
            .map_or_else(|| (self.clock)(), |it| it.since_ms);
        let alarm = Alarm {
            kind,
            message,
            since_ms,
        };
        let previous = raised.insert(kind, alarm);
        drop(raised);
        if previous.is_none() {
            tracing::warn!(alarm = kind.as_str(), "alarm raised");
        }
    }

    pub(crate) fn clear(&self, kind: AlarmKind) {
        if self.raised.lock().remove(&kind).is_some() {
            tracing::info!(alarm = kind.as_str(), "alarm cleared");
        }
    }

    pub(crate) fn is_raised(&self, kind: AlarmKind) -> bool {
        self.raised.lock().contains_key(&kind)
    }

    pub(crate) fn list(&self) -> Vec<Alarm> {
        self.raised.lock().values().cloned().collect()
    }
}
