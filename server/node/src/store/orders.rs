//! Persists the newest order, the last good version with its document, and the drain state.

use std::ffi::OsString;
use std::fmt;

use krakend_domain::Digest;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{NodeStore, StoreError};
use crate::disk;
use crate::runtime::EngineKind;

/// Identifies an order. The highest id ever accepted is stored in `seen.json`, and older orders are ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OrderId {
    pub epoch: u64,
    pub generation: u64,
}

impl fmt::Display for OrderId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "epoch {}, generation {}",
            self.epoch, self.generation
        )
    }
}

/// The version that was last served successfully, as stored in `last_good.json`. Its document is `versions/<digest>.json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastGoodVersion {
    pub epoch: u64,
    pub generation: u64,
    pub number: u64,
    /// The digest of the document's canonical form, which identifies the version.
    pub digest: Digest,
    /// The SHA-256 of the document's bytes as downloaded.
    pub body_sha256: Digest,
    /// The digest of the rendered file that was passed to the gateway.
    pub rendered: Digest,
    /// The last engine that an order selected and the node ran. The node starts with it if its settings allow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<EngineKind>,
}

/// The newest command to drain this node or put it back into traffic, as stored in `drain.json`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainCommand {
    pub epoch: u64,
    /// The Raft log index of the command.
    pub index: u64,
    pub draining: bool,
}

impl LastGoodVersion {
    pub fn order_id(&self) -> OrderId {
        OrderId {
            epoch: self.epoch,
            generation: self.generation,
        }
    }
}

impl NodeStore {
    pub fn newest_order(&self) -> Result<OrderId, StoreError> {
        Ok(self.read_json("seen.json")?.unwrap_or_default())
    }

    pub fn set_newest_order(&self, id: OrderId) -> Result<(), StoreError> {
        self.write_json("seen.json", &id)
    }

    pub fn drain_command(&self) -> Result<DrainCommand, StoreError> {
        Ok(self.read_json("drain.json")?.unwrap_or_default())
    }

    pub fn set_drain_command(&self, command: &DrainCommand) -> Result<(), StoreError> {
        self.write_json("drain.json", command)
    }

    pub fn last_good(&self) -> Result<Option<LastGoodVersion>, StoreError> {
        self.read_json("last_good.json")
    }

    pub fn set_last_good(&self, last_good: &LastGoodVersion) -> Result<(), StoreError> {
        self.write_json("last_good.json", last_good)
    }

    /// Reads a stored document and verifies its digest. Returns `None` if it is missing or damaged.
    pub fn document(&self, digest: &Digest, body_sha256: &Digest) -> Option<Vec<u8>> {
        let bytes = disk::read(&self.path(&format!("versions/{digest}.json"))).ok()??;
        let actual_digest: [u8; 32] = Sha256::digest(&bytes).into();
        (actual_digest == body_sha256.0).then_some(bytes)
    }

    /// Stores a document. Only the owner can read the file, because configurations may hold credentials.
    pub fn set_document(&self, digest: &Digest, bytes: &[u8]) -> Result<(), StoreError> {
        let path = self.path(&format!("versions/{digest}.json"));
        Ok(disk::write(&path, bytes)?)
    }

    /// Removes all stored documents but those with these digests.
    pub fn prune_documents(&self, retained: [Digest; 2]) {
        let retained_names = retained.map(|digest| OsString::from(format!("{digest}.json")));
        let Ok(entries) = std::fs::read_dir(self.path("versions")) else {
            return;
        };
        for entry in entries
            .flatten()
            .filter(|entry| !retained_names.contains(&entry.file_name()))
        {
            // A file that cannot be removed only wastes disk space.
            let _ = disk::remove(&entry.path());
        }
    }
}
