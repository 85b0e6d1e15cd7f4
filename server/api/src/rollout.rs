//! API types that show which nodes of a fleet have applied a version.

use serde::{Deserialize, Serialize};

use crate::{NodeState, RolloutProgress, RolloutSummary};

/// Answer of `GET /v1/fleets/{fleet}/rollout?version=&wait=`: how far the nodes are with a version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Rollout {
    pub fleet: String,
    pub version: u64,
    pub digest: String,
    pub state: RolloutState,
    pub published_at: String,
    /// The version that replaced this one; nodes that apply it count as done.
    pub superseded_by: Option<u64>,
    pub progress: RolloutProgress,
    /// Nodes that are active, unreachable or without a seat: refusals first, then those that are awaited.
    pub nodes: Vec<NodeRollout>,
    /// The newest staged rollout of this version; absent where it went to all nodes at once.
    #[serde(default)]
    pub staged: Option<RolloutSummary>,
    /// Names of the fleet's nodes without a seat that do not serve this version yet, or have refused it.
    #[serde(default)]
    pub waiting_for_seat: Vec<String>,
    /// Names of the nodes without a seat that serve this version or a later one.
    #[serde(default)]
    pub sent_without_seat: Vec<String>,
    /// Names of the nodes that are down but may be cut off and still serve an older version. They are not awaited.
    #[serde(default)]
    pub cut_off: Vec<String>,
}

/// Where a rollout stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RolloutState {
    /// All nodes have applied it; also where the fleet has none.
    Complete,
    /// Some nodes are awaited, or a staged rollout is under way.
    InProgress,
    /// Nobody is awaited any more, and some have refused it; or its staged rollout failed.
    Refused,
}

/// One node in a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeRollout {
    pub id: String,
    pub name: String,
    pub node_state: NodeState,
    pub state: NodeRolloutState,
    /// What it serves.
    pub applied_version: Option<u64>,
    pub applied_at: Option<String>,
    /// The gateway's own words.
    pub refusal: Option<String>,
}

/// What a node did with a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeRolloutState {
    Applied,
    Pending,
    Refused,
}
