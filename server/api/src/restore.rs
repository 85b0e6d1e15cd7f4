//! API types for the review of a restore.

use serde::{Deserialize, Serialize};

/// The credentials and versions that the last restore has brought back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RestoreReview {
    /// Null if no restore awaits review.
    pub restored_at: Option<String>,
    /// Any of them may have been revoked or removed after the backup.
    pub credentials: Vec<RestoredCredential>,
    /// The first 500 nodes that had served a newer version.
    pub reverted_nodes: Vec<RevertedNode>,
}

/// A credential that is valid since the restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RestoredCredential {
    /// `token`, `join-token`, `sign-in-rule`, `node` or `gossip-key`.
    pub kind: String,
    /// The argument of the command that revokes or removes it.
    pub id: String,
    pub name: String,
    /// The access that it gives.
    pub description: String,
}

/// A node that the restore has taken back to an older version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RevertedNode {
    pub name: String,
    pub fleet: String,
    /// The version that it served before.
    pub version: u64,
}
