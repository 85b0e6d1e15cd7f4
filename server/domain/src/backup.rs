//! The results of scheduled backups, as the leader reports them and the state stores them.

use serde::{Deserialize, Serialize};

use crate::{ManagerId, Millis};

/// The result of the leader's attempt to write a scheduled backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupReport {
    Saved {
        manager_id: ManagerId,
        /// Name of the file in that manager's backup directory.
        file: String,
        /// Index of the last log entry that the backup includes.
        index: u64,
        bytes: u64,
    },
    Failed {
        manager_id: ManagerId,
        reason: String,
    },
}

/// The status of scheduled backups. It is replicated, so that every manager can report it and a new leader can continue the
/// schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The most recent successful backup.
    pub last: Option<SavedBackup>,
    /// Set from the first failed attempt until the next successful one.
    pub failing: Option<FailedBackup>,
}

/// A backup that was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedBackup {
    pub manager_id: ManagerId,
    pub file: String,
    pub index: u64,
    pub bytes: u64,
    pub at_ms: Millis,
}

/// A run of consecutive failed backup attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedBackup {
    pub manager_id: ManagerId,
    /// The error of the most recent attempt.
    pub reason: String,
    pub since_ms: Millis,
    pub last_ms: Millis,
}
