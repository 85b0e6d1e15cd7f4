//! What lies in the data directory, opened and verified, and what happens to what is damaged:
//!
//! - applied state: deleted, and rebuilt from the newest whole snapshot and the log;
//! - a snapshot: set aside under another name;
//! - log or vote: everything is set aside, and this manager comes back under a new id, because it must not vote with
//!   what it has forgotten.

use std::{path::Path, sync::Arc};

use krakend_storage::{
    DataDirLock, DiskFaultInjector, GrantMember, LogOwnership, LogPosition, LogSettings,
    LogStoreError, ManagerIdentity, MembershipGrant, SnapshotFiles, StateStoreError,
    finish_replacement, quarantine_files,
};

use super::{GroupConfig, divergence, known_managers};
use crate::{
    codec,
    error::OpenError,
    store::{LogStore, SharedAppliedState, WriteBehind},
};

/// Everything that depends on the log; in this order, because a member whose log is gone is damaged as well, should
/// this stop half-way.
const LOG_AND_STATE_DIRS: [&str; 3] = ["log", "state", "snapshots"];

/// What a manager rebuilds whose state is not what the others have.
const STATE_DIRS: [&str; 2] = ["state", "snapshots"];

/// What lies on disk, opened and verified.
pub(crate) struct OpenedStorage {
    pub lock: Option<DataDirLock>,
    pub identity: ManagerIdentity,
    pub log: LogStore,
    pub files: SnapshotFiles,
    pub shared: Arc<SharedAppliedState>,
    pub write_behind: Arc<WriteBehind>,
    /// Who else is in the group, as `host:port`.
    pub peer_addresses: Vec<String>,
    /// The last entry that snapshot or applied state contain.
    pub last_covered: Option<LogPosition>,
}

/// Blocks while it reads everything.
pub(super) fn open(config: &GroupConfig) -> Result<OpenedStorage, OpenError> {
    let dir = &config.data_dir;
    let lock = DataDirLock::acquire(dir)?;
    finish_replacement(dir).map_err(StateStoreError::from)?;
    let mut identity = ManagerIdentity::load_or_create(dir)?;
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

/// With `KRAKEND_LOG_FILE_BYTES` the log begins a new file after so many bytes: for tests of that moment, and in debug builds only.
fn log_file_size_override() -> Option<usize> {
    if !cfg!(debug_assertions) {
        return None;
    }
    std::env::var("KRAKEND_LOG_FILE_BYTES").ok()?.parse().ok()
}

/// Sets everything aside. A member gets a new id with which it will ask for its old place; who never belonged to a
/// group keeps its id.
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
    // Given to the group beforehand: its leader speaks to us before we know that we were let in.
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
