//! The stored record of a published configuration version.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Digest, FleetName, Millis};

/// One immutable configuration version of a fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRecord {
    pub fleet: FleetName,
    /// The version number. Publications are numbered consecutively from 1.
    pub number: u64,
    pub digest: Digest,
    pub parent: Option<Digest>,
    /// The generation that was assigned when the version was published.
    pub generation: u64,
    pub author: String,
    pub message: String,
    pub published_ms: Millis,
    pub size_bytes: u64,
    /// The document as published, compressed with zstd.
    ///
    /// Empty if the document has been pruned; a real document is never empty.
    pub body: Bytes,
}

impl VersionRecord {
    /// Whether the version still has its document, which pruning drops.
    pub fn has_document(&self) -> bool {
        !self.body.is_empty()
    }
}
