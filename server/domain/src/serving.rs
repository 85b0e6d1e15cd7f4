//! The status of each version: whether its fleet ever served it, and which version it replaced.

use serde::{Deserialize, Serialize};

/// The feature level from which the history is stored, and a fleet falls back from a version that no node accepts.
pub const SERVING_LEVEL: u32 = 12;

/// Append at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionStatus {
    /// Its staged rollout has not completed, so at most some nodes had it.
    Staged,
    /// It was sent to all nodes at once, and none has answered.
    Ordered,
    /// The fleet serves it, or did until a newer version came.
    Served,
    /// It was sent to all nodes at once, some refused it, and none applied it.
    Refused,
    /// The fleet served it, and went back.
    RolledBack,
}

impl VersionStatus {
    /// Whether it was the fleet's serving version, and nothing is known against it.
    pub fn is_accepted(self) -> bool {
        matches!(self, Self::Ordered | Self::Served)
    }
}

/// One version's entry in its fleet's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionHistory {
    pub status: VersionStatus,
    /// The serving version when it was published; 0 for none.
    pub replaces: u64,
    /// Whether it was published as a way back to an earlier version's content.
    pub is_rollback: bool,
}
