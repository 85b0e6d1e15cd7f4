//! Records which manager owns a data directory, in a human-readable file with a checksum. A second copy in the log's directory
//! also identifies the owner of the log.

mod copy;
mod file;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{FileError, write_atomic};

const FILE: &str = "identity.json";
/// The format of an identity without a feature level. Format 1 had no checksum; such a file is still read, and upgraded
/// immediately.
const FORMAT: u32 = 2;
/// The format of an identity with a feature level. Releases that know no such field stop at this format, before they open anything
/// else in the directory.
const FORMAT_WITH_LEVEL: u32 = 3;

/// Identifies the manager that owns a data directory. Created at the first start and stored permanently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ManagerIdentity {
    /// The format version of the identity file.
    pub format: u32,
    /// The manager's id, independent of its address.
    pub manager_id: Uuid,
    /// Distinguishes this disk from a wiped one with the same manager id.
    pub store_id: Uuid,
    /// The group this manager belongs to. Never changes once set.
    pub group_id: Option<Uuid>,
    /// This manager's promise to join a group. Set while the group is being formed, or until the manager is certain that it has
    /// joined.
    pub grant: Option<MembershipGrant>,
    /// The identities that this manager had before its log or vote was damaged, oldest first. Cleared once the group has admitted
    /// it as their replacement.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<GrantMember>,
    /// The feature level that a program must support to open the directory. See [`Self::require_feature_level`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_level: Option<u32>,
}

/// Whether a log directory belongs to this identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogOwnership {
    /// The log belongs to this identity, or there is no log and none is expected yet.
    Ours,
    /// The log belongs to another manager, or to this one before its disk was wiped.
    Foreign(Uuid),
    /// This manager belongs to a group, and its log is gone.
    Missing,
}

/// A manager's promise to become a member of one specific group, given before that group exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MembershipGrant {
    pub group_id: Uuid,
    /// The manager that will initialise the group.
    pub initiator: Uuid,
    /// Increases when the same initiator retries with a different member set.
    pub round: u64,
    /// All members, ordered by id. Empty when an existing group is joined.
    pub members: Vec<GrantMember>,
}

/// One member in a [`MembershipGrant`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GrantMember {
    pub manager_id: Uuid,
    pub store_id: Uuid,
}

/// The identity cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{} is damaged: {reason}. Restore it from a backup of this data directory, or move the directory away and let this manager join as a new one", path.display())]
    Damaged { path: PathBuf, reason: String },
    #[error("{} has format {found}; this program knows up to {FORMAT_WITH_LEVEL}: use the version that wrote it", path.display())]
    UnknownFormat { path: PathBuf, found: u32 },
    #[error(transparent)]
    File(#[from] FileError),
}

impl ManagerIdentity {
    /// Generates a new identity that belongs to no group.
    pub fn generate() -> Self {
        Self {
            format: FORMAT,
            manager_id: Uuid::new_v4(),
            store_id: Uuid::new_v4(),
            group_id: None,
            grant: None,
            replaces: Vec::new(),
            feature_level: None,
        }
    }

    /// Makes programs below this feature level refuse the directory, once the identity is saved.
    pub fn require_feature_level(&mut self, level: u32) {
        self.format = FORMAT_WITH_LEVEL;
        self.feature_level = self.feature_level.max(Some(level));
    }

    /// Reads the identity of `dir`, or creates one if there is none. If the file is damaged and the manager belongs to a group,
    /// the file is restored from the copy in the log's directory.
    pub fn load_or_create(dir: &Path) -> Result<Self, IdentityError> {
        let path = dir.join(FILE);
        let damage = match file::read(&path) {
            Ok(None) => {
                let fresh = Self::generate();
                fresh.save(dir)?;
                return Ok(fresh);
            }
            Ok(Some(identity)) if identity.format >= FORMAT => return Ok(identity),
            Ok(Some(mut older)) => {
                older.format = FORMAT;
                older.save(dir)?;
                return Ok(older);
            }
            Err(damage @ IdentityError::Damaged { .. }) => damage,
            Err(error) => return Err(error),
        };
        match copy::read(dir) {
            Ok(Some(identity)) if identity.group_id.is_some() => {
                tracing::error!(%damage, "restoring the identity from its copy beside the log");
                identity.save(dir)?;
                Ok(identity)
            }
            _ => Err(damage),
        }
    }

    /// Reads the identity of `dir` without writing anything. Returns `None` if there is none yet.
    pub fn load(dir: &Path) -> Result<Option<Self>, IdentityError> {
        file::read(&dir.join(FILE))
    }

    /// Writes the identity file and its copy. Durable on return.
    pub fn save(&self, dir: &Path) -> Result<(), IdentityError> {
        write_atomic(&dir.join(FILE), &file::encode(self))?;
        self.save_copy(dir)
    }

    /// Writes the copy that marks the log in `dir`, if there is one, as belonging to this identity. Durable on return.
    pub fn save_copy(&self, dir: &Path) -> Result<(), IdentityError> {
        Ok(copy::write(dir, self)?)
    }

    /// Determines the owner of the log in `dir`. Call this before opening the log, because opening creates a missing one.
    pub fn log_owner(&self, dir: &Path) -> Result<LogOwnership, IdentityError> {
        let owner = match copy::read(dir) {
            Ok(owner) => owner,
            Err(error) => {
                let reason = error.to_string();
                tracing::warn!(reason, dir = %dir.display(), "the copy of the identity beside the log is damaged: rewriting it");
                None
            }
        };
        if let Some(owner) = owner.filter(|owner| owner.store_id != self.store_id) {
            return Ok(LogOwnership::Foreign(owner.manager_id));
        }
        // The log is created first, then the identity's copy, and the group is joined last, so a member must have a log. A log
        // without a copy comes from a release that wrote none.
        if self.group_id.is_some() && !copy::has_log(dir)? {
            return Ok(LogOwnership::Missing);
        }
        Ok(LogOwnership::Ours)
    }
}
