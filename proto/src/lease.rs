//! The signed claims of a node's lease, as they are sent on the wire.

use serde::{Deserialize, Serialize};

/// The rights that a lease grants to one node. Sent as JSON, with an Ed25519 signature over the JSON bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaseClaims {
    pub group_id: String,
    pub node_id: String,
    pub level: String,
    pub max_nodes: u32,
    pub features: Vec<String>,
    /// When the lease was issued, in Unix milliseconds on the leader's clock.
    pub issued_ms: u64,
    /// How much time the node may use up before the lease expires.
    pub duration_ms: u64,
    pub epoch: u64,
}

/// A lease is invalid and must not be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    #[error("the lease's claims cannot be read: {0}")]
    Malformed(String),
    #[error("the lease is made for node {0}")]
    OtherNode(String),
}

impl LeaseClaims {
    pub fn to_bytes(&self) -> Vec<u8> {
        // The claims contain only strings and numbers, so serialising cannot fail.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Parses claims whose signature has been verified, and checks that they were issued to the node `node_id`.
    pub fn parse(bytes: &[u8], node_id: &str) -> Result<Self, LeaseError> {
        let claims: Self = serde_json::from_slice(bytes)
            .map_err(|error| LeaseError::Malformed(error.to_string()))?;
        if claims.node_id != node_id {
            return Err(LeaseError::OtherNode(claims.node_id));
        }
        Ok(claims)
    }
}
