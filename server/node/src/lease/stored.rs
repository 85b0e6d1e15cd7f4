//! The lease file: its formats, and the verification of its signature and claims.

use ed25519_dalek::{Signature, VerifyingKey};
use krakend_domain::Millis;
use krakend_proto::{LeaseClaims, LeaseError};
use serde::{Deserialize, Serialize};

use super::{ClockReading, LeaseMeter};
use crate::disk;
use crate::store::checksummed::{DecodedJson, decode_checksummed, encode_checksummed};
use crate::store::{NodeEnrollment, NodeStore, StoreError};

const LEASE_FILE: &str = "lease.json";

/// A lease as stored in `lease.json`, which only its owner may read.
#[derive(Clone, Serialize, Deserialize)]
pub struct StoredLease {
    claims: Vec<u8>,
    signature: Vec<u8>,
    pub meter: LeaseMeter,
    /// The wall clock time at which the expiry was detected.
    pub ended_wall_ms: Option<Millis>,
}

/// The file format of earlier releases, which charged a lease from its time of receipt.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LegacyStoredLease {
    claims: Vec<u8>,
    signature: Vec<u8>,
    boot_id: String,
    received_boot_ms: Millis,
}

/// The reason why a lease was rejected. The previous lease stays in force.
#[derive(Debug, thiserror::Error)]
pub enum LeaseRejectedError {
    #[error("the lease is not signed by this group")]
    Signature,
    #[error(transparent)]
    Claims(#[from] LeaseError),
    #[error("the lease is for group {lease_group}, and this node belongs to {node_group}")]
    OtherGroup {
        lease_group: String,
        node_group: String,
    },
    #[error("the lease is of epoch {lease_epoch}, and this node has one of epoch {stored_epoch}")]
    OlderEpoch { lease_epoch: u64, stored_epoch: u64 },
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl StoredLease {
    /// Wraps a received lease, without verifying it.
    pub fn new(claims: &[u8], signature: &[u8], meter: LeaseMeter) -> Self {
        Self {
            claims: claims.to_vec(),
            signature: signature.to_vec(),
            meter,
            ended_wall_ms: None,
        }
    }

    /// Loads the lease of an earlier run, or returns `None` if there is none. An unreadable file is an error, because it is
    /// unknown whether its lease was valid.
    pub fn load(store: &NodeStore, now: &ClockReading) -> Result<Option<Self>, StoreError> {
        let path = store.path(LEASE_FILE);
        let Some(bytes) = disk::read(&path)? else {
            return Ok(None);
        };
        let malformed = |reason: String| StoreError::Malformed {
            path: path.display().to_string(),
            reason,
        };
        match decode_checksummed(&bytes).map_err(|error| malformed(error.to_string()))? {
            DecodedJson::Verified(stored) => Ok(Some(stored)),
            DecodedJson::Unverified(value) => {
                let legacy = serde_json::from_value::<LegacyStoredLease>(value);
                let legacy = legacy.map_err(|error| malformed(error.to_string()))?;
                Ok(Some(legacy.migrate(now)))
            }
        }
    }

    /// Writes the lease, and returns after it is synced to disk.
    pub fn save(&self, store: &NodeStore) -> Result<(), StoreError> {
        // Serializing cannot fail, because the lease holds only numbers and strings.
        let bytes = encode_checksummed(self).unwrap_or_default();
        Ok(disk::write(&store.path(LEASE_FILE), &bytes)?)
    }

    /// Removes the lease file. A missing file is not an error.
    pub fn remove(store: &NodeStore) -> Result<(), StoreError> {
        Ok(disk::remove(&store.path(LEASE_FILE))?)
    }

    /// Verifies that this group signed the lease for this node, and returns its claims.
    pub fn verify(&self, enrollment: &NodeEnrollment) -> Result<LeaseClaims, LeaseRejectedError> {
        let signature =
            Signature::from_slice(&self.signature).map_err(|_| LeaseRejectedError::Signature)?;
        let signed = enrollment.lease_keys().iter().any(|key| {
            let key = VerifyingKey::from_bytes(key);
            key.is_ok_and(|key| key.verify_strict(&self.claims, &signature).is_ok())
        });
        if !signed {
            return Err(LeaseRejectedError::Signature);
        }
        let claims = LeaseClaims::parse(&self.claims, &enrollment.node_id.to_string())?;
        #[cfg(feature = "planted-bugs")]
        let claims = LeaseClaims {
            duration_ms: crate::planted::believed_ms(claims.duration_ms),
            ..claims
        };
        let Some(group) = &enrollment.group else {
            return Ok(claims);
        };
        if claims.epoch < group.epoch {
            return Err(LeaseRejectedError::OlderEpoch {
                lease_epoch: claims.epoch,
                stored_epoch: group.epoch,
            });
        }
        // A restore or a recovery changes the group's id, but always raises the epoch too.
        if claims.epoch == group.epoch && claims.group_id != group.id {
            return Err(LeaseRejectedError::OtherGroup {
                lease_group: claims.group_id,
                node_group: group.id.clone(),
            });
        }
        Ok(claims)
    }
}

impl LegacyStoredLease {
    fn migrate(self, now: &ClockReading) -> StoredLease {
        let issued_ms = serde_json::from_slice::<LeaseClaims>(&self.claims);
        let issued_ms = issued_ms.map_or(0, |claims| claims.issued_ms);
        let age_ms = if self.boot_id == now.boot_id {
            now.boot_ms.saturating_sub(self.received_boot_ms)
        } else {
            now.wall_ms.saturating_sub(issued_ms)
        };
        StoredLease::new(
            &self.claims,
            &self.signature,
            LeaseMeter::new(age_ms, now.clone()),
        )
    }
}
