//! The records that commands carry.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Digest, FleetName, GatewayKind, ManagerId, Millis, NodeId, RolloutOptions};

/// Names and addresses of a manager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerRecord {
    pub id: ManagerId,
    pub name: String,
    pub raft_address: String,
    pub node_address: String,
    pub http_address: String,
    pub version: String,
}

/// The details that a node reports about itself when its session begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRegistration {
    pub node_id: NodeId,
    /// Generated when the node's data directory is created. Distinguishes two machines that use the same node id.
    pub store_id: Uuid,
    pub fleet: FleetName,
    pub name: String,
    pub gateway_address: String,
    pub gossip_address: String,
    pub gateway: GatewayKind,
    pub gateway_version: String,
    pub version: String,
    /// Expiry time of the lease that this registration grants.
    pub lease_until_ms: Millis,
}

/// A new configuration version. The leader has parsed and checked it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionPublication {
    pub fleet: FleetName,
    /// Digest of the version that the author started from; `None` for the first.
    pub parent: Option<Digest>,
    /// SHA-256 of the canonical form (RFC 8785).
    pub digest: Digest,
    /// The document as published, compressed with zstd.
    pub body: Bytes,
    /// Length of the document before compression.
    pub size_bytes: u64,
    pub author: String,
    pub message: String,
}

/// A request to retry a failed rollout with different options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutRetry {
    pub fleet: FleetName,
    pub id: u64,
    /// Overrides the options of the failed rollout.
    pub options: RolloutOptions,
    /// Whether to accept the finding that stopped the rollout, so that it does not stop the retry.
    pub accept: bool,
    pub by: String,
}
