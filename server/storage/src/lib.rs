//! Everything a manager keeps on disk, and the only crate that names the engines behind it.
//!
//! - [`LogStore`]: Raft log, vote and committed position. An answer means: fsynced.
//! - [`StateStore`]: the applied records, written behind. Rebuildable, so it may lag and may be deleted.
//! - [`SnapshotFiles`]: whole states in checksummed files; the log is purged up to one of these and no further.
//! - [`BackupWriter`], [`BackupReader`]: whole states for operators, with where they come from.
//! - [`Replacement`]: other content for a data directory, all of it or nothing.
//! - [`Identity`]: who this data directory belongs to, and [`DataDirLock`]: that one process uses it.
//!
//! What the bytes mean is not known here: neither Raft's types nor the domain's.

mod atomic_file;
mod backup;
mod disk;
mod error;
#[doc(hidden)]
pub mod failpoint;
mod histogram;
mod identity;
mod lock;
mod log;
mod pairs;
mod priority;
mod quarantine;
mod record;
mod replacement;
mod snapshot;
mod state;

pub use atomic_file::write_atomic;
pub use backup::{
    BackupError, BackupFile, BackupReader, BackupTargetError, BackupWriter, WrittenBackup,
};
pub use disk::{DiskSpace, ReserveFile};
pub use error::{FileError, LogStoreError, SnapshotError, StateStoreError};
pub use histogram::{DurationHistogram, HistogramSnapshot};
pub use identity::{GrantMember, IdentityError, LogOwnership, ManagerIdentity, MembershipGrant};
pub use lock::{DataDirLock, DataDirLockError};
pub use log::{
    DiskFaultInjector, LogPosition, LogRecord, LogSettings, LogStore, LogSummary, VoteRecord,
};
pub use priority::lower_thread_priority;
pub use quarantine::{quarantine_dirs, quarantine_files};
pub use replacement::{DataDirReplacement, finish_replacement, is_replacement_pending};
pub use snapshot::{IncomingSnapshot, SnapshotFile, SnapshotFiles, SnapshotReader, SnapshotWriter};
pub use state::{RecordChange, StateRecord, StateStore};
