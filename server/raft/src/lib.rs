//! The managers' Raft group: log, state machine, snapshots and network behind one handle, [`GroupHandle`].
//!
//! This is the only crate that uses openraft. It knows nothing about HTTP or nodes: commands go in through
//! [`GroupHandle::propose`], and immutable copies of the state come out of [`GroupHandle::linearizable`] and
//! [`GroupHandle::stale`].

// The large error types come from openraft.
#![allow(clippy::result_large_err)]

mod codec;
mod error;
mod feature_level;
mod group;
mod network;
mod offline;
#[cfg(any(test, feature = "planted-bugs"))]
mod planted_bugs;
mod rt;
#[cfg(test)]
mod simulation;
mod store;
mod timers;
mod types;
mod wire;

pub use error::{FormGroupError, MembershipError, OpenError, ProposeError, ReadError, ServeError};
pub use feature_level::{FeatureLevelError, check_level, supported_level};
pub use group::{
    Alarm, AlarmKind, AppliedProposal, ClockReading, ClockStatus, DiskProbe, DiskSettings,
    DiskStats, DiskUsage, GroupConfig, GroupHandle, GroupStatus, LeadershipConfirmationCounts,
    LeadershipStatus, MEMBERSHIP_CHANGE_TIMEOUT, MemberStatus, RaftRole, RelayError, RelayHandler,
    RelayStreamHandler, RelayedMessages, RelayedStream, ReplicationLag, SnapshotSettings,
    SnapshotStats, StateView,
};
#[doc(hidden)]
pub use krakend_storage::failpoint;
pub use krakend_storage::{
    DiskFaultInjector, DiskSpace, HistogramSnapshot, ManagerIdentity, WrittenBackup,
};
pub use network::{MAX_COMMAND_BYTES, PeerCertVerifier, PeerService, WrongAddress};
pub use offline::{
    ADMIN_TOKEN_FILE, BackupContents, BackupDirectory, BackupDirectoryError, BackupEncryptionError,
    BackupMeta, BackupRecipients, BackupSource, DEFAULT_BACKUP_DIR, DataDirReport, NewGroup,
    OfflineError, RecordKindStats, RestoreOptions, StoredBackup, StoredMember, backup_file_name,
    decrypt_backup, inspect_data_dir, peek_backup, read_backup, recover, restore, verify_backup,
};
pub use store::StatisticsChoice;
pub use timers::RaftTimers;
pub use types::ManagerNode;
