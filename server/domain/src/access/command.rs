//! The changes of an access list.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{AccessEntry, ApiKeyUsage};
use crate::{Digest, FleetName, Millis, UsageBatch, UsageSlot};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AccessCommand {
    pub fleet: FleetName,
    pub change: AccessChange,
    pub by: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewApiKey {
    pub name: String,
    pub digest: Digest,
    pub suffix: String,
    pub roles: Vec<String>,
    pub expires_ms: Option<Millis>,
}

/// Append variants at the end: the position is the wire format. A `nonce` is returned in the output, so that the manager can derive
/// the same key for a repeated request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum AccessChange {
    CreateKey {
        key: NewApiKey,
        nonce: Uuid,
    },
    /// Adds a key with the name and the roles of an active one. The previous keys expire after `overlap_ms`.
    RotateKey {
        name: String,
        digest: Digest,
        suffix: String,
        /// Without it, the new key lives as long as the newest one was meant to.
        expires_ms: Option<Millis>,
        overlap_ms: u64,
        nonce: Uuid,
    },
    /// Adds all keys or none. Keys that the list has already are skipped, even revoked ones.
    ImportKeys(Vec<NewApiKey>),
    /// Revokes all keys with this name, or only the one with `id`.
    RevokeKey {
        name: String,
        id: Option<u64>,
    },
    /// Adds a revocation, or extends it. It is never shortened.
    AddRevocation {
        claim: String,
        value: String,
        expires_ms: Option<Millis>,
    },
    RemoveRevocation(Digest),
    /// Adopts the restrictions that a restore has lost, from a node that still has them.
    Recover(Vec<AccessEntry>),
    RecordUsage(Vec<(Digest, ApiKeyUsage)>),
    /// Clears [`AccessListMeta::allows_community_edition`](super::AccessListMeta::allows_community_edition).
    ForbidCommunityEdition,
    /// Gives all valid keys with this name these roles.
    SetRoles {
        name: String,
        roles: Vec<String>,
    },
    RecordDailyUsage(Vec<(UsageSlot, UsageBatch)>),
}

impl AccessChange {}
