//! What is done to a manager's data directory while no manager runs on it, and the backups that leave a group.
//!
//! A backup is taken from a frozen state ([`Frozen`]), read by [`read_backup`], and made a group of one by
//! [`restore`]. A directory whose group has lost its quorum for good is looked at by [`survey`] and made a group of
//! one by [`recover`]. Both give the group a new id and the next epoch, so that nodes obey it and members of the old
//! group are refused by name; the group secret, and so the certificate authority, stays.

mod backup;
mod error;
mod inspect;
mod new_group;
mod recover;
mod restore;

pub use backup::{
    BackupContents, BackupMeta, BackupSource, RecordKindStats, peek_backup, read_backup,
    verify_backup,
};
pub use error::OfflineError;
pub use inspect::{DataDirReport, StoredMember, inspect_data_dir};
pub use new_group::NewGroup;
pub use recover::recover;
pub use restore::{RestoreOptions, restore};
