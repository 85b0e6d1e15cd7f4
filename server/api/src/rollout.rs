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
    /// How the version has fared; null while `state` is `in_progress`.
    #[serde(default)]
    pub outcome: Option<RolloutOutcome>,
    pub published_at: String,
    /// The fleet's newest version, if that is a later one. Nodes that serve a version which builds on this one count as done.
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
    /// All nodes have applied it.
    Complete,
    /// Some nodes are awaited, the fleet has none yet, or a staged rollout is under way.
    InProgress,
    /// The fleet does not serve it, or not on every node. `outcome` has the reason.
    Refused,
}

/// The end of a wait for a version, as in the exit codes of `config wait`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RolloutOutcome {
    /// Every node serves it, or a later version that builds on it.
    Served,
    /// Nodes have refused it, or its staged rollout failed.
    Failed,
    /// Another version or a rollback has taken its place. Do not react with a rollback.
    Superseded,
}

impl Rollout {
    /// Sets `outcome`, and the `state` that follows from it.
    pub fn set_outcome(&mut self, outcome: Option<RolloutOutcome>) {
        self.outcome = outcome;
        self.state = match outcome {
            None => RolloutState::InProgress,
            Some(RolloutOutcome::Served) => RolloutState::Complete,
            Some(RolloutOutcome::Failed | RolloutOutcome::Superseded) => RolloutState::Refused,
        };
    }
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
