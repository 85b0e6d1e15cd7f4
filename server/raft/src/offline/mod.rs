//! Backups, and operations on the data directory of a stopped manager.
//!
//! A backup is written from an immutable copy of the state ([`BackupSource`]), read by [`read_backup`], and turned into a
//! single-member group by [`restore`]. The directory of a group that has permanently lost its quorum is examined by
//! [`inspect_data_dir`] and turned into a single-member group by [`recover`]. Restore and recovery both assign a new group id and
//! the next epoch, so that nodes obey the new group and members of the old one are rejected with a specific error. The group
//! secret, and therefore the CA, stays the same.

mod backup;
mod backup_dir;
mod encryption;
mod error;
mod inspect;
mod new_group;
mod recover;
mod restore;

pub use backup::{BackupContents, BackupSource, RecordKindStats, read_backup};
pub use backup_dir::{
    BackupDirectory, BackupDirectoryError, DEFAULT_BACKUP_DIR, StoredBackup, backup_file_name,
};
pub use encryption::{BackupEncryptionError, BackupRecipients, decrypt_backup};
pub use error::OfflineError;
pub use inspect::{DataDirReport, StoredMember, inspect_data_dir};
pub use krakend_storage::{BackupMeta, peek_backup, verify_backup};
pub use new_group::NewGroup;
pub use recover::recover;
pub use restore::{ADMIN_TOKEN_FILE, RestoreOptions, restore};
