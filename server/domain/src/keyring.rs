//! The gossip key ring. The state stores only each key's id, its salt, and the id of the group secret that it is derived from.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{DigestError, Millis, SecretId};

/// Id of an installed gossip key: the first bytes of its salt's digest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GossipKeyId(pub [u8; 8]);

impl fmt::Display for GossipKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        SecretId(self.0).fmt(f)
    }
}

impl fmt::Debug for GossipKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GossipKeyId({self})")
    }
}

impl FromStr for GossipKeyId {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse::<SecretId>().map(|id| Self(id.0))
    }
}

/// Describes one gossip key. The key itself is derived with HKDF from the group secret and the salt, so snapshots and backups do
/// not reveal it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipKeyRecord {
    pub id: GossipKeyId,
    /// The group secret that the key is derived from.
    pub secret: SecretId,
    pub salt: [u8; 32],
    /// Whether packets under this key are encrypted as well as authenticated.
    pub encrypts: bool,
    pub installed_ms: Millis,
    pub by: String,
    /// The ring revision that installed the key. A node that has acknowledged this revision has the key.
    pub revision: u64,
}

/// The keys that authenticate gossip. `None` in place of a key id means the initial key, which is derived from the group secret
/// alone and needs no command to install it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GossipKeyring {
    /// Incremented on every change to the ring.
    pub revision: u64,
    /// The key that signs outgoing packets.
    pub in_use: Option<GossipKeyId>,
    /// The revision at which `in_use` became the signing key.
    pub in_use_revision: u64,
    /// The installed keys, oldest first.
    pub keys: Vec<GossipKeyRecord>,
    /// The initial key is no longer accepted.
    pub initial_removed: bool,
}

impl GossipKeyring {
    /// Maximum number of installed keys. Finding the key of a received packet searches all of them.
    pub const MAX_KEYS: usize = 4;

    pub fn key(&self, id: GossipKeyId) -> Option<&GossipKeyRecord> {
        self.keys.iter().find(|key| key.id == id)
    }

    /// Returns a key's display name: its id, or `initial`.
    pub fn key_name(id: Option<GossipKeyId>) -> String {
        id.map_or("initial".into(), |id| id.to_string())
    }
}
