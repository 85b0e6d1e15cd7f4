//! API types for staged rollouts, their batches, and the comparison of new nodes with old ones.

use serde::{Deserialize, Serialize};

use crate::{GatewayKind, NodeState, RolloutRules};

/// A staged rollout in short.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolloutSummary {
    pub id: u64,
    pub fleet: String,
    pub change: RolloutChange,
    /// The version that its nodes serve afterwards.
    pub version: u64,
    /// The last completed version when it began: where going back leads.
    pub from_version: u64,
    /// The gateway that it changes to.
    pub gateway: Option<GatewayKind>,
    pub author: String,
    pub phase: RolloutPhase,
    /// One sentence for people: what it does, or why it stands still or failed.
    pub message: String,
    /// Why it paused, halted or went back, or what was found while it was watched.
    pub reason: Option<RolloutReason>,
    pub started_at: String,
    pub ended_at: Option<String>,
    /// A completed rollout is watched until then.
    pub watched_until: Option<String>,
    /// Nodes that take part, and those of them that have the change.
    pub nodes: u32,
    pub nodes_switched: u32,
    /// What can be done to it at the moment.
    pub actions: Vec<RolloutAction>,
    /// After a failure: names of the running nodes that have not confirmed the way back, and may still have the change.
    #[serde(default)]
    pub unconfirmed_nodes: Vec<String>,
    /// Names of the unreachable nodes that keep the next ones from switching.
    #[serde(default)]
    pub blocking_nodes: Vec<String>,
    /// It completed although none of its windows could be judged.
    #[serde(default)]
    pub not_judged: bool,
    /// Of the latest comparison.
    #[serde(default)]
    pub notes: Vec<crate::RolloutNote>,
    /// Whether a second person must approve the content before any node prepares it.
    #[serde(default)]
    pub awaits_review: bool,
    /// Who has approved the content.
    #[serde(default)]
    pub reviewed_by: Option<String>,
    /// The ids of the changes that it rolls out.
    #[serde(default)]
    pub changes: Vec<String>,
}

/// A staged rollout with its batches.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StagedRollout {
    #[serde(flatten)]
    pub summary: RolloutSummary,
    pub rules: RolloutRules,
    /// Why canary and freeze were skipped, if they were.
    pub urgent: Option<String>,
    /// Position of the batch at work, from 0.
    pub batch: u32,
    /// When the present verification window ends.
    pub verifying_until: Option<String>,
    pub batches: Vec<RolloutBatch>,
    /// The findings that were declared, as for `expect`.
    #[serde(default)]
    pub expected: Vec<String>,
    #[serde(default)]
    pub judge: crate::JudgeSettings,
}

/// Newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolloutList {
    pub rollouts: Vec<RolloutSummary>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// What a rollout brings to the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RolloutChange {
    Version,
    Restart,
    Gateway,
}

/// Where a staged rollout stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RolloutPhase {
    /// Every node checks the change; none has switched.
    Pending,
    /// The canary switches.
    Canary,
    /// A batch switches.
    Rolling,
    /// New nodes are compared with old ones.
    Verifying,
    AwaitingApproval,
    /// By a person, or because old nodes fail as well.
    Paused,
    /// It failed, and the nodes stay as they are until somebody resumes or aborts it.
    Halted,
    RollingBack,
    RolledBack,
    Complete,
    /// Another publication took its place.
    Superseded,
}

impl RolloutPhase {
    /// Whether the rollout has ended and changes no more nodes.
    pub fn is_over(self) -> bool {
        matches!(self, Self::RolledBack | Self::Complete | Self::Superseded)
    }
}

/// What people can do to a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RolloutAction {
    Pause,
    /// Goes on after a pause or a halt, and accepts the finding that caused it.
    Resume,
    /// Goes on after the canary, or without waiting for more traffic.
    Approve,
    /// Returns the switched nodes to what they had; also while a completed rollout is watched.
    Abort,
    /// Allows failed content again, and rolls it out anew if it is the newest version.
    Retry,
}

/// Why a rollout did not simply go on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolloutReason {
    /// Stable: `not-prepared`, `refused`, `late`, `lost`, `errors`, `client-errors`, `redirects`, `rejections-gone`, `slow`,
    /// `restarts`, `memory`, `no-traffic`, `no-statistics`, `backend`, `check-failed`, `check-unreachable`, `paused`, `aborted`.
    pub kind: String,
    pub message: String,
    /// Name of the node that it is about.
    pub node: Option<String>,
    /// The value for `expect` that declares this finding, if there is one.
    #[serde(default)]
    pub expect: Option<String>,
}

/// Nodes that switch in one step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolloutBatch {
    pub nodes: Vec<RolloutNode>,
    /// The rollout went on after it; unjudged, if its comparison is `quiet`.
    pub passed: bool,
    /// The newest comparison of this step; for the last batch, that of the hour after it.
    pub comparison: Option<Comparison>,
}

/// One node in a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RolloutNode {
    pub id: String,
    pub name: String,
    pub node_state: NodeState,
    pub step: RolloutStep,
    /// When it was told to switch.
    pub ordered_at: Option<String>,
    /// From then until it served.
    pub took_ms: Option<u64>,
    /// The gateway's own words.
    pub refusal: Option<String>,
}

/// How far one node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RolloutStep {
    Pending,
    /// Its turn has not come, or has to wait, and it is unreachable.
    Held,
    Applying,
    Applied,
    Refused,
    /// It went away. It gets the last completed version when it is back.
    LeftOut,
    RollingBack,
    RolledBack,
}

/// Switched nodes against the others, over the same time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Comparison {
    pub since: String,
    pub until: String,
    /// No old node gets requests, so `old` is the switched nodes before their switch.
    pub against_before: bool,
    /// Not judged: there are too few requests, or none to compare them with.
    pub quiet: bool,
    pub new: ComparedSide,
    pub old: ComparedSide,
    /// The switched nodes before their switch; only in a rollout's latest comparison.
    #[serde(default)]
    pub before: Option<ComparedSide>,
    /// The endpoint that a finding is about, then the busiest.
    pub endpoints: Vec<ComparedEndpoint>,
}

/// The answers of one side.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ComparedSide {
    pub requests: u64,
    /// 5xx.
    pub errors: u64,
    /// 4xx.
    pub client_errors: u64,
    /// 401, 403 and 429.
    pub rejections: u64,
    /// Absent during the warm-up.
    pub p99_ms: Option<f64>,
}

/// One endpoint on both sides.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ComparedEndpoint {
    pub method: String,
    pub endpoint: String,
    pub new: ComparedSide,
    pub old: ComparedSide,
    /// The switched nodes before their switch; only in a rollout's latest comparison.
    #[serde(default)]
    pub before: Option<ComparedSide>,
}

/// Body of `POST /v1/fleets/{fleet}/rollouts`: a rollout that publishes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RolloutRequest {
    /// Change every node to this gateway. Without it, every gateway is restarted.
    #[serde(default)]
    pub gateway: Option<GatewayKind>,
}
