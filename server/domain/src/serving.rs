//! The status of each version: whether its fleet ever served it, and which version it replaced.

use serde::{Deserialize, Serialize};

/// How far a version got towards being served by its fleet. Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionStatus {
    /// The version's staged rollout has not completed, so it has reached only some of the nodes, or none.
    Staged,
    /// The version was sent to all nodes at once, and none has responded yet.
    Ordered,
    /// The fleet serves the version, or did until a newer one replaced it.
    Served,
    /// The version was sent to all nodes at once. Some refused it, and none applied it.
    Refused,
    /// The fleet served the version and then rolled it back.
    RolledBack,
}

impl VersionStatus {
    /// Whether the version became the fleet's serving version and was neither refused nor rolled back.
    pub fn is_accepted(self) -> bool {
        matches!(self, Self::Ordered | Self::Served)
    }
}

/// One version's entry in its fleet's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionHistory {
    pub status: VersionStatus,
    /// The version that was serving when this one was published, or 0 if there was none.
    pub replaces: u64,
    /// Whether the version was published as a rollback to an earlier version's content.
    pub is_rollback: bool,
    /// Whether the publication was unattended. A rollback inherits this from the version that it restores.
    pub from_pipeline: bool,
}
