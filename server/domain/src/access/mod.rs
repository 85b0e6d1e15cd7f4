//! A fleet's access list: its API keys and its revoked tokens.
//!
//! Each change of an entry takes the list's next revision, and a node fetches the entries after the revision that it has. An
//! entry that has ended is therefore retained for a while.

mod command;
mod list;
mod lists;
mod planner;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{Digest, HOUR_MS, Millis};

pub use command::{AccessChange, AccessCommand, NewApiKey};
pub(crate) use list::PrunableKeys;
pub use list::{AccessList, AccessListMeta, RecoveredEntries};
pub(crate) use lists::{AccessKey, AccessLists};
pub(crate) use planner::AccessPlanner;

/// The keys and revocations of one fleet. Beyond that, those that have ended are pruned early.
pub const MAX_ACCESS_ENTRIES: usize = 500_000;
/// The entries of one command, which keeps it far below the size limit of a log entry.
pub const MAX_ACCESS_BATCH: usize = 1_000;
/// A node keeps a key revoked after a restore from a backup of up to this age.
const ENDED_KEY_RETENTION_MS: u64 = 90 * 24 * HOUR_MS;
const ENDED_REVOCATION_RETENTION_MS: u64 = 24 * HOUR_MS;

/// One API key or one revocation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessEntry {
    /// The SHA-256 of the key, or [`revocation_digest`].
    pub digest: Digest,
    pub subject: AccessSubject,
    pub expires_ms: Option<Millis>,
    /// When the key was revoked, or the revocation was removed.
    pub cancelled_ms: Option<Millis>,
    pub changed_ms: Millis,
}

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessSubject {
    /// During a rotation, several keys have the same name.
    ApiKey { name: String, roles: Vec<String> },
    /// Rejects the tokens whose claim has this value.
    Revocation { claim: String, value: String },
}

/// An entry with the details that nodes do not need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRecord {
    pub entry: AccessEntry,
    /// The revision at which the entry was created. It identifies a key without revealing its hash.
    pub id: u64,
    /// The revision of the last change.
    pub revision: u64,
    pub created_ms: Millis,
    pub created_by: String,
    /// The last characters of a generated key, by which its holder can recognize it.
    pub suffix: String,
    /// Whether a restore had lost the last change, and a node has brought it back.
    pub is_recovered: bool,
}

/// The requests with one key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiKeyUsage {
    pub requests: u64,
    /// The responses with a status of 400 or above.
    pub errors: u64,
    pub last_used_ms: Millis,
}

impl ApiKeyUsage {
    pub fn add(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.last_used_ms = self.last_used_ms.max(other.last_used_ms);
    }
}

pub fn api_key_digest(key: &[u8]) -> Digest {
    Digest(Sha256::digest(key).into())
}

/// Never the digest of an API key, because a key has no NUL.
pub fn revocation_digest(claim: &str, value: &str) -> Digest {
    Digest(Sha256::digest(format!("\0{}\0{claim}{value}", claim.len())).into())
}

impl AccessEntry {
    pub fn key_name(&self) -> Option<&str> {
        match &self.subject {
            AccessSubject::ApiKey { name, .. } => Some(name),
            AccessSubject::Revocation { .. } => None,
        }
    }

    /// Empty for a revocation.
    pub fn roles(&self) -> &[String] {
        match &self.subject {
            AccessSubject::ApiKey { roles, .. } => roles,
            AccessSubject::Revocation { .. } => &[],
        }
    }

    pub(crate) fn set_roles(&mut self, new_roles: Vec<String>) {
        if let AccessSubject::ApiKey { roles, .. } = &mut self.subject {
            *roles = new_roles;
        }
    }

    /// The time at which the entry has ended or will end. A cancellation counts whatever the clock says.
    fn end_ms(&self) -> Millis {
        match self.cancelled_ms {
            Some(_) => 0,
            None => self.expires_ms.unwrap_or(Millis::MAX),
        }
    }

    /// Whether the key is valid, or the revocation is in force.
    pub fn is_active(&self, now: Millis) -> bool {
        now < self.end_ms()
    }

    /// The time from which the entry may be pruned.
    pub fn prune_ms(&self) -> Option<Millis> {
        let retention_ms = match self.subject {
            AccessSubject::ApiKey { .. } => ENDED_KEY_RETENTION_MS,
            AccessSubject::Revocation { .. } => ENDED_REVOCATION_RETENTION_MS,
        };
        let ended_ms = self.cancelled_ms.or(self.expires_ms)?;
        Some(ended_ms.saturating_add(retention_ms))
    }

    /// Whether this entry from before a restore denies access that the restored entry grants.
    pub fn is_lost_restriction(&self, restored: Option<&Self>, now: Millis) -> bool {
        self.has_lost_end(restored, now)
            || restored.is_some_and(|restored| self.has_lost_role_change(restored, now))
    }

    /// Whether the restored key has a role that a later change has taken away.
    pub(crate) fn has_lost_role_change(&self, restored: &Self, now: Millis) -> bool {
        let mut restored_roles = restored.roles().iter();
        self.key_name().is_some()
            && restored.is_active(now)
            && self.changed_ms > restored.changed_ms
            && restored_roles.any(|role| !self.roles().contains(role))
    }

    /// A key never gets a later end, but a revocation may have been removed on purpose since.
    pub(crate) fn has_lost_end(&self, restored: Option<&Self>, now: Millis) -> bool {
        match (&self.subject, restored) {
            // The key may have a copy in a configuration, or be imported again.
            (AccessSubject::ApiKey { .. }, None) => {
                !self.is_active(now) && self.prune_ms() > Some(now)
            }
            (AccessSubject::ApiKey { .. }, Some(restored)) => {
                restored.is_active(now) && self.end_ms() < restored.end_ms()
            }
            (AccessSubject::Revocation { .. }, restored) => {
                self.is_active(now)
                    && restored.is_none_or(|it| {
                        let is_removed_since =
                            it.cancelled_ms.is_some() && it.changed_ms >= self.changed_ms;
                        it.end_ms() < self.end_ms() && !is_removed_since
                    })
            }
        }
    }
}
