//! The review that a restore awaits, because it may have revived credentials and outdated versions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{FleetName, NodeId};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReview {
    /// The restores that led to this epoch have been reviewed.
    pub reviewed_epoch: u64,
    pub reverted_nodes: BTreeMap<NodeId, RevertedNode>,
}

/// A node that served a newer version than the backup gives it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevertedNode {
    pub name: String,
    pub fleet: FleetName,
    /// Its version in the former group.
    pub version: u64,
}

impl RestoreReview {
    /// Further nodes are not listed, because each new one rewrites the whole record.
    pub const MAX_REVERTED_NODES: usize = 500;
}
