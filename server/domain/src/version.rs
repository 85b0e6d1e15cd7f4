//! The stored record of a published configuration version.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{ChangeId, Digest, FleetName, Millis, Owner, VersionHistory};

/// One version of a fleet's configuration. Its content never changes.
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
    /// `None` for a version from below level 12.
    pub history: Option<VersionHistory>,
    /// The digests of its bundle's files, or `None` for a plain document.
    pub files: Option<Vec<Digest>>,
    /// The change that each owner's part comes from. A team that has only adopted endpoints has none.
    pub parts: BTreeMap<Owner, ChangeId>,
    /// The teams whose changes made this version. Empty if the platform's did.
    pub teams: Vec<String>,
}

impl VersionRecord {
    /// Whether the version still has its document, which pruning drops.
    pub fn has_document(&self) -> bool {
        !self.body.is_empty()
    }
}
