//! The records for operating individual nodes: draining, and drift of the gateway file.

use serde::{Deserialize, Serialize};

use crate::{Digest, Millis};

/// The latest instruction to drain or undrain a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainOrder {
    /// Log index of the instruction. A node ignores older ones, comparing the epoch first and then this index.
    pub index: u64,
    pub draining: Option<ActiveDrain>,
}

/// Records when and by whom a node was drained. A drained node takes no new traffic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveDrain {
    pub since_ms: Millis,
    pub by: String,
}

/// A gateway configuration file that differs from what its node wrote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileDrift {
    pub found_ms: Millis,
    /// Path on the node's machine.
    pub file: String,
    /// SHA-256 of the file as it was written.
    pub expected: Digest,
    /// SHA-256 of the file's current content, or `None` if the file is missing or unreadable.
    pub found: Option<Digest>,
    /// A human-readable, one-line description.
    pub reason: String,
}

impl FileDrift {
    /// Whether both describe the same drift, regardless of when it was detected.
    pub fn is_same(&self, other: &Self) -> bool {
        let identity = |it: &Self| (it.file.clone(), it.expected, it.found);
        identity(self) == identity(other)
    }
}
