//! API types for inspecting and rotating the gossip keys.

use serde::{Deserialize, Serialize};

/// Answer of `GET /v1/keyring`. Keys are known by name; none is ever shown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyringStatus {
    /// Grows with each change.
    pub revision: u64,
    /// `initial`, or the id of the key that signs gossip packets.
    pub in_use: String,
    pub keys: Vec<GossipKey>,
    /// Living nodes that have not taken over the newest ring yet, by name.
    pub waiting_for: Vec<String>,
}

/// One key that members accept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GossipKey {
    /// `initial` for the one that was there before any was installed.
    pub id: String,
    pub in_use: bool,
    /// Packets under it are encrypted, too.
    pub encrypts: bool,
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub installed: Option<String>,
    pub installed_by: Option<String>,
    /// Name of the group secret that it derives from; the initial key derives from each that is held.
    pub secret: Option<String>,
    /// The answering manager holds that secret.
    pub usable: bool,
}

/// Id of the key; null where the ring has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GossipKeyInstalled {
    pub installed: Option<String>,
}

/// The key that signs from now on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GossipKeyInUse {
    pub in_use: String,
}

/// The key that nobody accepts any more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GossipKeyRemoved {
    pub removed: String,
}
