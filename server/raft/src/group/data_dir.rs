//! Opens and verifies the contents of the data directory, and handles damage:
//!
//! - A damaged applied state is deleted, and rebuilt from the newest intact snapshot and the log.
//! - A damaged snapshot is set aside under another name.
//! - If the log or vote is damaged, everything is set aside and the manager rejoins under a new id, because a voter that has
//!   forgotten its log or vote must not vote again.

use std::{path::Path, sync::Arc};

use krakend_storage::{
    DataDirLock, DiskFaultInjector, GrantMember, LogOwnership, LogPosition, LogSettings,
    LogStoreError, ManagerIdentity, MembershipGrant, SnapshotFiles, StateStoreError,
    finish_replacement, quarantine_files,
};

use super::{GroupConfig, disk, divergence, known_managers};
use crate::{
    codec,
    error::OpenError,
    feature_level::check_identity,
    store::{LogStore, SharedAppliedState, WriteBehind},
};

/// The directories to set aside when the log is damaged. The log comes first: if this is interrupted, the next start treats the
/// missing log as damage too.
const LOG_AND_STATE_DIRS: [&str; 3] = ["log", "state", "snapshots"];

/// The directories that a manager rebuilds after its state has diverged.
const STATE_DIRS: [&str; 2] = ["state", "snapshots"];

/// The opened and verified contents of the data directory.
pub(crate) struct OpenedStorage {
    pub lock: Option<DataDirLock>,
    pub identity: ManagerIdentity,
    pub log: LogStore,
    pub files: SnapshotFiles,
    pub shared: Arc<SharedAppliedState>,
    pub write_behind: Arc<WriteBehind>,
    /// The other managers' addresses, as `host:port`.
    pub peer_addresses: Vec<String>,
    /// The last log entry that the snapshot or the applied state includes.
    pub last_covered: Option<LogPosition>,
}

/// Opens the data directory. Blocks while reading and verifying all files.
pub(super) fn open(config: &GroupConfig) -> Result<OpenedStorage, OpenError> {
    let dir = &config.data_dir;
    let lock = DataDirLock::acquire(dir)?;
    finish_replacement(dir).map_err(StateStoreError::from)?;
    let mut identity = ManagerIdentity::load_or_create(dir)?;
    check_identity(&identity)?;
    disk::release_reserve_if_full(dir, &config.disk);
    let known = known_managers::read(dir);
    let own_address = &config.manager.raft_address;
    let peer_addresses =
        known_managers::peer_addresses(&config.peers, &known, identity.manager_id, own_address);
    let log = match open_log(dir, &identity, &config.sync_fault) {
        Ok(log) => log,
        Err(OpenError::Log(damage)) if damage.is_damage() => {
            identity = reset_after_log_damage(dir, identity, &peer_addresses, damage)?;
            open_log(dir, &identity, &config.sync_fault)?
        }
        Err(error) => return Err(error),
    };
    identity.save_copy(dir)?;
    if divergence::is_marked_diverged(dir) {
        let reason = "the state differed from the majority's";
        let archive = quarantine_files(dir, &STATE_DIRS, reason)?;
        tracing::error!(
            "{reason}: it was set aside in {}, and is rebuilt from log and snapshots of the others",
            archive.display()
        );
        divergence::mark_rebuilt(dir)?;
    }
    let files = SnapshotFiles::open(&dir.join("snapshots"))?;
    let snapshot = files.newest_verified(drop)?.map(|it| it.position);
    let (store, current) = WriteBehind::load(&dir.join("state"))?;
    let applied = current.last_applied.as_ref().map(codec::position);
    let shared = SharedAppliedState::new(current);
    let write_behind = WriteBehind::start(store, shared.clone())?;
    Ok(OpenedStorage {
        lock: Some(lock),
        identity,
        log,
        files,
        shared,
        write_behind,
        peer_addresses,
        last_covered: applied.max(snapshot),
    })
}

fn open_log(
    dir: &Path,
    identity: &ManagerIdentity,
    fault: &Option<DiskFaultInjector>,
) -> Result<LogStore, OpenError> {
    let log = dir.join("log");
    let damaged = |reason: String| LogStoreError::Damaged {
        file: log.clone(),
        offset: 0,
        reason,
    };
    match identity.log_owner(dir)? {
        LogOwnership::Ours => {}
        LogOwnership::Foreign(owner) => {
            return Err(damaged(format!(
                "it belongs to manager {owner}, this is manager {}",
                identity.manager_id
            ))
            .into());
        }
        LogOwnership::Missing => {
            return Err(
                damaged("this manager belongs to a group, and its log is gone".into()).into(),
            );
        }
    }
    let mut settings = LogSettings {
        fault: fault.clone(),
        ..LogSettings::default()
    };
    if let Some(bytes) = log_file_size_override() {
        settings.file_bytes = bytes;
    }
    Ok(LogStore::open(&log, settings)?)
}

/// Reads `KRAKEND_LOG_FILE_BYTES`, the size at which the log rotates to a new file. It exists for testing rotation, and works in
/// debug builds only.
fn log_file_size_override() -> Option<usize> {
    if !cfg!(debug_assertions) {
        return None;
    }
    std::env::var("KRAKEND_LOG_FILE_BYTES").ok()?.parse().ok()
}

/// Sets the log, state and snapshots aside. A member gets a new id, which will later replace its old id in the membership. A
/// manager that never belonged to a group keeps its id.
fn reset_after_log_damage(
    dir: &Path,
    old: ManagerIdentity,
    peer_addresses: &[String],
    damage: LogStoreError,
) -> Result<ManagerIdentity, OpenError> {
    let Some(group_id) = old.group_id else {
        let archive = quarantine_files(dir, &LOG_AND_STATE_DIRS, &damage.to_string())?;
        tracing::error!(%damage, "a log that is not this manager's was set aside in {}", archive.display());
        return Ok(old);
    };
    if peer_addresses.is_empty() {
        return Err(OpenError::DamagedAlone(damage));
    }
    let archive = quarantine_files(dir, &LOG_AND_STATE_DIRS, &damage.to_string())?;
    let mut identity = ManagerIdentity::generate();
    // Store a grant for the group in advance, because its leader starts replicating before this manager learns that it was
    // admitted.
    identity.grant = Some(MembershipGrant {
        group_id,
        initiator: identity.manager_id,
        round: 0,
        members: Vec::new(),
    });
    identity.replaces = old.replaces;
    identity.replaces.push(GrantMember {
        manager_id: old.manager_id,
        store_id: old.store_id,
    });
    identity.save(dir)?;
    tracing::error!(
        %damage,
        old = %old.manager_id,
        new = %identity.manager_id,
        "log, state and snapshots were set aside in {}; this manager does not vote with them and asks the group for its old place under a new id",
        archive.display()
    );
    Ok(identity)
}
