//! Persists the node's identity: its enrolment, private key and gossip keys.

use krakend_domain::{FleetName, NodeId};
use krakend_gossip::{KeyRing, PacketKey};
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use zeroize::Zeroizing;

use super::checksummed::{DecodedJson, JsonFileError, decode_checksummed, encode_checksummed};
use super::{MachineFingerprint, NodeStore, StoreError};
use crate::disk;

pub(super) const IDENTITY_FILE: &str = "node.json";
/// A second copy of the identity, so that one damaged file does not force the node to enrol again.
pub(super) const IDENTITY_BACKUP_FILE: &str = "node.copy.json";
/// Advice for operators in error messages. The other files in the directory may stay, so the gateway keeps serving its version.
pub const REENROLL_ADVICE: &str = "stop this node, remove `node.json` and `node.copy.json` from its data directory, and start it with a join token";
const DEFAULT_KEY_FILE: &str = "node.key";
const GOSSIP_KEYS_FILE: &str = "gossip-keys.json";
const NONCE_FILE: &str = "enrolment-nonce";

/// The node's identity, as stored in `node.json`.
#[derive(Clone, Serialize, Deserialize)]
pub struct NodeIdentity {
    pub format: u32,
    /// Generated when the directory is first used. It distinguishes a copied directory from the original.
    pub store_id: Uuid,
    /// Present once a manager has certified the node.
    pub enrolled: Option<NodeEnrollment>,
    /// The machine that this directory was last used on.
    #[serde(default)]
    pub machine: Option<MachineFingerprint>,
    /// Whether the directory came from another machine, and no leader has yet confirmed that the original node is gone.
    #[serde(default)]
    pub copied: bool,
}

/// Parses an identity file, or returns the reason why it is unusable. Files of earlier releases have no checksum.
pub(super) fn read_identity(bytes: &[u8]) -> Result<NodeIdentity, JsonFileError> {
    match decode_checksummed(bytes)? {
        DecodedJson::Verified(identity) => Ok(identity),
        DecodedJson::Unverified(value) if value.get("machine").is_some() => {
            Err(JsonFileError::ChecksumMissing)
        }
        DecodedJson::Unverified(value) => Ok(serde_json::from_value(value)?),
    }
}

/// The id, certificates and keys that the node received at enrolment. The private key is in a separate file.
#[derive(Clone, Serialize, Deserialize)]
pub struct NodeEnrollment {
    pub node_id: NodeId,
    pub fleet: FleetName,
    /// The certificate chain: the node's certificate, followed by the CA's.
    pub certificate_pem: String,
    pub ca_pem: String,
    /// The Ed25519 key that verifies leases. Releases without `lease_verifying_keys` use only this one.
    pub lease_verifying_key: [u8; 32],
    /// All public keys whose signature on a lease is accepted.
    #[serde(default)]
    pub lease_verifying_keys: Vec<[u8; 32]>,
    /// The file with the certificate's private key. Each new key gets a new file, so that one write switches key and certificate
    /// together.
    #[serde(default = "first_key_file")]
    pub key_file: String,
    /// The last known `host:port` addresses of the managers' port for nodes (7000/tcp).
    pub managers: Vec<String>,
    /// The group that issued the newest lease.
    #[serde(default)]
    pub group: Option<IssuingGroupId>,
}

/// The manager group that issued a lease. A restore or a recovery gives it a new id and a newer epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuingGroupId {
    pub id: String,
    pub epoch: u64,
}

fn first_key_file() -> String {
    DEFAULT_KEY_FILE.into()
}

/// Returns a fresh file name, so that a new private key does not overwrite the one in use.
pub(crate) fn new_key_file() -> String {
    format!("node-{:08x}.key", rand::random::<u32>())
}

impl NodeEnrollment {
    /// Returns the public keys whose signature on a lease is accepted.
    pub fn lease_keys(&self) -> Vec<[u8; 32]> {
        if self.lease_verifying_keys.is_empty() {
            vec![self.lease_verifying_key]
        } else {
            self.lease_verifying_keys.clone()
        }
    }
}

/// The gossip key ring as it is stored on disk.
#[derive(Serialize, Deserialize)]
#[serde(from = "StoredGossipKeys")]
pub struct GossipKeys {
    keys: Vec<[u8; 32]>,
    /// A bit mask in which bit n is set if packets under `keys[n]` are encrypted.
    encrypting: u32,
}

/// The legacy and the current file format of the gossip keys.
#[derive(Deserialize)]
#[serde(untagged)]
enum StoredGossipKeys {
    Plain(Vec<[u8; 32]>),
    Marked {
        keys: Vec<[u8; 32]>,
        encrypting: u32,
    },
}

impl From<StoredGossipKeys> for GossipKeys {
    fn from(stored: StoredGossipKeys) -> Self {
        let (keys, encrypting) = match stored {
            StoredGossipKeys::Plain(keys) => (keys, 0),
            StoredGossipKeys::Marked { keys, encrypting } => (keys, encrypting),
        };
        Self { keys, encrypting }
    }
}

impl GossipKeys {
    /// Converts a received key ring. Returns `None` unless it has 1 to 8 keys of 32 bytes.
    pub fn from_wire(ring: &krakend_proto::node::KeyRing) -> Option<Self> {
        let keys = ring
            .keys
            .iter()
            .map(|key| <[u8; 32]>::try_from(key.as_ref()).ok());
        let keys: Option<Vec<_>> = keys.collect();
        keys.filter(|keys| (1..=KeyRing::MAX_KEYS).contains(&keys.len()))
            .map(|keys| Self {
                keys,
                encrypting: ring.encrypting,
            })
    }

    /// The keys, of which the first one is in use.
    pub fn secrets(&self) -> &[[u8; 32]] {
        &self.keys
    }

    pub fn ring(&self) -> Option<KeyRing> {
        let keys = self.keys.iter().enumerate();
        let keys = keys.map(|(index, key)| match self.encrypting & 1 << index {
            0 => PacketKey::new(*key),
            _ => PacketKey::encrypting(*key),
        });
        KeyRing::new(keys.collect()).ok()
    }
}

impl Drop for GossipKeys {
    fn drop(&mut self) {
        zeroize::Zeroize::zeroize(&mut self.keys);
    }
}

impl NodeStore {
    /// Reads the node's identity. In a fresh directory, it creates one with a new store id.
    pub fn identity(&self) -> Result<NodeIdentity, StoreError> {
        let path = self.path(IDENTITY_FILE);
        if let Some(bytes) = disk::read(&path)? {
            return read_identity(&bytes).map_err(|error| StoreError::Malformed {
                path: path.display().to_string(),
                reason: error.to_string(),
            });
        }
        let identity = NodeIdentity {
            format: 1,
            store_id: Uuid::new_v4(),
            enrolled: None,
            machine: None,
            copied: false,
        };
        self.set_identity(&identity)?;
        Ok(identity)
    }

    pub fn set_identity(&self, identity: &NodeIdentity) -> Result<(), StoreError> {
        let path = self.path(IDENTITY_FILE);
        let bytes = encode_checksummed(identity).map_err(|error| StoreError::Malformed {
            path: path.display().to_string(),
            reason: error.to_string(),
        })?;
        disk::write(&path, &bytes)?;
        Ok(disk::write(&self.path(IDENTITY_BACKUP_FILE), &bytes)?)
    }

    /// Updates the enrolment under a lock and returns it, or returns `None` if the node has not enrolled.
    pub fn update_enrollment(
        &self,
        change: impl FnOnce(&mut NodeEnrollment),
    ) -> Result<Option<NodeEnrollment>, StoreError> {
        let _guard = self.identity_lock.lock();
        let mut identity = self.identity()?;
        let Some(enrollment) = &mut identity.enrolled else {
            return Ok(None);
        };
        let before = serde_json::to_vec(&enrollment).ok();
        change(enrollment);
        if serde_json::to_vec(&enrollment).ok() != before {
            self.set_identity(&identity)?;
        }
        Ok(identity.enrolled)
    }

    /// Reads a private key in PEM format, or returns `None` if the file is missing.
    pub fn private_key(&self, file: &str) -> Result<Option<Zeroizing<String>>, StoreError> {
        let path = self.path(file);
        let Some(bytes) = disk::read(&path)? else {
            return Ok(None);
        };
        let text = String::from_utf8(bytes).map_err(|_| StoreError::Malformed {
            path: path.display().to_string(),
            reason: "it is not PEM".into(),
        })?;
        Ok(Some(text.into()))
    }

    pub fn set_private_key(&self, file: &str, pem: &str) -> Result<(), StoreError> {
        Ok(disk::write(&self.path(file), pem.as_bytes())?)
    }

    /// Removes the key of a replaced certificate. Errors are ignored, because a leftover key is harmless.
    pub fn remove_private_key(&self, file: &str) {
        let _ = disk::remove(&self.path(file));
    }

    /// Returns the nonce by which managers recognize a retried enrolment, whose first response was lost after it had used up a
    /// join token. The nonce stays the same, across restarts too, until the node has enrolled.
    pub fn enrolment_nonce(&self) -> Result<[u8; 32], StoreError> {
        let path = self.path(NONCE_FILE);
        let stored = disk::read(&path)?.and_then(|it| <[u8; 32]>::try_from(it).ok());
        if let Some(nonce) = stored {
            return Ok(nonce);
        }
        let nonce: [u8; 32] = rand::random();
        disk::write(&path, &nonce)?;
        Ok(nonce)
    }

    /// Removes the nonce, because together with the join token it could obtain another certificate.
    pub fn remove_enrolment_nonce(&self) {
        let _ = disk::remove(&self.path(NONCE_FILE));
    }

    pub fn gossip_keys(&self) -> Result<Option<GossipKeys>, StoreError> {
        self.read_json(GOSSIP_KEYS_FILE)
    }

    pub fn set_gossip_keys(&self, keys: &GossipKeys) -> Result<(), StoreError> {
        self.write_json(GOSSIP_KEYS_FILE, keys)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns a dummy enrolment for a node with this id.
    pub(crate) fn enrollment(id: u128) -> NodeEnrollment {
        NodeEnrollment {
            node_id: NodeId(Uuid::from_u128(id)),
            fleet: FleetName::default_fleet(),
            certificate_pem: "a certificate".into(),
            ca_pem: "an authority".into(),
            lease_verifying_key: [0; 32],
            lease_verifying_keys: vec![],
            key_file: first_key_file(),
            managers: vec![],
            group: None,
        }
    }
}
