//! Restores a backup into an empty data directory.

use std::{fs, path::Path};

use krakend_domain::{Digest, NewEpochReason};
use krakend_storage::{DataDirLock, LogPosition, write_atomic};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{
    BackupContents, NewGroup, OfflineError,
    new_group::{NewGroupInitialState, NewGroupOptions, create_group},
};
use crate::types::ManagerNode;

/// The file in the data directory that holds an admin token.
pub const ADMIN_TOKEN_FILE: &str = "admin-token";

/// Entries that a directory may contain and still count as empty: the group secret, which the manager needs anyway, its
/// backups, and entries left by the file system or an interrupted restore.
const IGNORED_ENTRIES: &[&str] = &[
    "group-secret",
    ADMIN_TOKEN_FILE,
    super::DEFAULT_BACKUP_DIR,
    "lock",
    "lost+found",
    "replacement.new",
];

/// Options for restoring a backup.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The new manager's name and advertised addresses.
    pub node: ManagerNode,
    /// The new epoch, needed if nodes have already seen a higher epoch than the backup's. `None` means the backup's epoch plus
    /// one.
    pub epoch: Option<u64>,
    /// The operating system user who ran the command.
    pub user: String,
    /// The current time, in UTC milliseconds.
    pub now_ms: u64,
    /// The text of a new admin token, which is written to [`ADMIN_TOKEN_FILE`]. With one, the backup's credentials are suspended.
    pub admin_token: Option<String>,
}

/// Sets up a new manager in an empty `data_dir`, as a single-member group with the backup's state.
pub async fn restore(
    contents: BackupContents,
    file: &Path,
    data_dir: &Path,
    options: RestoreOptions,
) -> Result<NewGroup, OfflineError> {
    verify_empty(data_dir)?;
    let _lock = DataDirLock::acquire(data_dir)?;
    verify_empty(data_dir)?;
    // Written first, so that no crash leaves a group that nobody can open.
    if let Some(token) = &options.admin_token {
        write_atomic(
            &data_dir.join(ADMIN_TOKEN_FILE),
            format!("{token}\n").as_bytes(),
        )?;
    }
    let meta = contents.meta;
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let message = format!(
        "restored from {name}: group {}, epoch {}, index {}, term {}",
        meta.group_id, meta.epoch, meta.index, meta.term
    );
    let base = NewGroupInitialState {
        state: contents.state,
        position: LogPosition {
            term: meta.term,
            index: meta.index,
        },
        voted_term: 0,
    };
    let group_options = NewGroupOptions {
        manager_id: Uuid::new_v4(),
        node: options.node,
        cause: NewEpochReason::Restored,
        epoch: options.epoch,
        message,
        user: options.user,
        now_ms: options.now_ms,
        admin_token: options
            .admin_token
            .map(|token| Digest(Sha256::digest(token).into())),
    };
    create_group(data_dir, base, group_options).await
}

fn verify_empty(dir: &Path) -> Result<(), OfflineError> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(OfflineError::Write(error)),
    };
    for entry in entries {
        let item = entry?.file_name().to_string_lossy().into_owned();
        if !IGNORED_ENTRIES.contains(&&*item) {
            return Err(OfflineError::NotEmpty {
                dir: dir.into(),
                item,
            });
        }
    }
    Ok(())
}
