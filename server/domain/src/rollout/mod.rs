//! Staged rollouts. A rollout is a record in the state. The leader observes nodes and statistics, [`next_step`] plans a step, and
//! `apply` executes it only if the record has not changed since. So the next leader can continue a rollout, and no step is
//! executed twice.
//!
//! A rollback publishes nothing: the failed version remains the newest, and nodes get new orders for the serving version.

mod batches;
mod default_policy;
mod enforcement;
mod evidence;
mod external_check;
mod history;
mod impact;
mod incident_hold;
mod judge;
mod judge_options;
mod membership;
mod planner;
mod policy;
mod reason;
mod reason_text;
mod step;
mod stored_check;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{ChangeId, ClusterState, Digest, FleetName, GatewayKind, Millis, NodeId, NodeRecord};

pub(crate) use batches::policy as effective_policy;
pub use batches::{RolloutPlan, plan_batches};
pub use enforcement::{PolicyEnforcement, PolicyViolation, ReviewStatus, RolloutReview};
pub use evidence::{ReportedSample, RolloutWindowStatistics};
pub use external_check::{
    CheckCredential, CheckKind, CheckOutcome, CheckResult, ExternalCheck, FleetJudgeConfig,
    MAX_EXTERNAL_CHECKS,
};
pub use history::TrafficHistory;
pub use impact::{BackendReplacement, ChangeImpact, EndpointImpact, backend_key};
pub use judge::{
    ComparedEndpoint, ComparisonDetails, JudgeNote, JudgeVerdict, ResponseMetrics,
    RolloutJudgement, TrafficComparison,
};
pub use judge_options::{
    EndpointPattern, ExpectedFinding, FindingKind, JudgeOptions, JudgeSettings,
};
pub(crate) use planner::STATISTICS_TIMEOUT_MS;
pub use planner::{Observations, next_step};
pub use policy::{
    BatchSizes, CanarySelector, FailureAction, LowTrafficAction, NodeCountOrPercent, PolicyError,
    ResolvedRolloutPolicy, RolloutPolicy,
};
pub use reason::{FindingSubject, NodeRef, RequestRatio, RolloutReason};
pub use step::RolloutStep;

/// How long the fleet is still monitored for regressions after a rollout has completed.
pub const WATCH_MS: u64 = 3_600_000;

/// Key-value labels from a node's settings, such as its zone.
pub type NodeLabels = BTreeMap<String, String>;

/// Whether a label may have this name.
pub fn is_label_key(key: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-./".contains(c);
    (1..=63).contains(&key.len()) && key.chars().all(is_allowed)
}

/// An order as the managers store it: the version and gateway that a node must serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAssignment {
    /// The version number, or 0 if the fleet has no version yet.
    pub version: u64,
    pub generation: u64,
    /// Whether the gateway must restart even if it already serves this version.
    pub restart: bool,
    /// The gateway to run. `None` keeps the current one.
    pub gateway: Option<GatewayKind>,
}

/// The version and gateway assigned to each node of a fleet that has had a staged rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FleetVersionAssignments {
    /// The fleet-wide version assignment, for every node without an entry in `nodes`.
    pub base: NodeAssignment,
    /// Per-node overrides. An entry may be removed only if `base` has a generation at least as new, because the node would
    /// otherwise ignore `base` as outdated.
    pub nodes: OrdMap<NodeId, NodeAssignment>,
}

/// A change freeze, during which deployment pipelines may not start rollouts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutFreeze {
    pub by: String,
    pub reason: String,
    pub since_ms: Millis,
}

/// The options that the author of a change sets for its rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutOptions {
    /// Overrides the fleet's policy.
    pub policy: RolloutPolicy,
    /// If set, the rollout skips the canary and ignores a freeze. Holds the justification.
    pub urgent: Option<String>,
    /// Whether requests for endpoints that the version removes are expected to fail.
    pub removals_confirmed: bool,
    /// Whether a person, rather than a deployment pipeline, requests the change. A change freeze blocks only pipelines.
    pub attended: bool,
    /// Marks the change as a rollback to the content of this earlier version.
    pub rollback_to: Option<u64>,
    /// Set if only the nodes can validate this version. The rollout then has a preparation phase even if the fleet has no rollout
    /// policy.
    pub needs_preparing: bool,
}

impl RolloutOptions {
    /// Whether these options require a staged rollout even in a fleet without a policy.
    pub fn wants_stages(&self) -> bool {
        self.policy != RolloutPolicy::default() || self.urgent.is_some() || self.needs_preparing
    }

    /// Describes the options that replace those of the fleet's policy, for the audit trail.
    pub(crate) fn describe_deviations(&self) -> Option<String> {
        let mut parts = self.policy.describe_settings();
        if self.policy.approval == Some(false) {
            parts.insert(0, "no approval".into());
        }
        if self.removals_confirmed {
            parts.push("removals confirmed".into());
        }
        if parts.is_empty() {
            return None;
        }
        Some(format!("own options: {}", parts.join(", ")))
    }
}

/// The kind of change that a rollout makes. Append new variants at the end: their index is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutChange {
    Version,
    Restart,
    Gateway(GatewayKind),
}

/// The phase of a rollout. Append new variants at the end: their index is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutPhase {
    Preparing,
    Switching,
    Verifying,
    AwaitingApproval,
    Halted,
    RollingBack,
    RolledBack,
    Complete,
    Superseded,
}

/// An operator's action on a rollout. Append new variants at the end: their index is the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutAction {
    Pause,
    Resume,
    Approve,
    Abort,
    Retry,
}

impl RolloutAction {
    pub const ALL: [Self; 5] = [
        Self::Pause,
        Self::Resume,
        Self::Approve,
        Self::Abort,
        Self::Retry,
    ];

    /// The action's name in URL paths and on the command line.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Approve => "approve",
            Self::Abort => "abort",
            Self::Retry => "retry",
        }
    }
}

/// The plan and progress of one change that is rolled out across a fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    pub fleet: FleetName,
    /// Sequence number within the fleet, starting at 1.
    pub id: u64,
    /// Incremented on every change of this record. Each step carries the revision that it was planned for.
    pub revision: u64,
    pub change: RolloutChange,
    /// The version that the nodes serve after the rollout.
    pub version: u64,
    pub digest: Digest,
    /// The version that was serving before this rollout. If the rollout fails, its nodes are rolled back to this version.
    pub from: u64,
    pub author: String,
    pub options: RolloutOptions,
    pub rules: ResolvedRolloutPolicy,
    pub batches: Vec<RolloutBatch>,
    /// Index of the current batch.
    pub batch_index: usize,
    pub phase: RolloutPhase,
    /// When the phase began, or when the comparison within the phase was restarted.
    pub since_ms: Millis,
    pub started_ms: Millis,
    pub ended_ms: Option<Millis>,
    pub watched_until_ms: Option<Millis>,
    /// Why the rollout is paused or has failed, or the finding made while it was watched after completion.
    pub reason: Option<RolloutReason>,
    /// Findings that an operator has accepted by resuming the rollout.
    pub accepted: Vec<RolloutReason>,
    /// Whether this rollout's failure blocks the same configuration from being published again until the rollout is retried.
    pub barred: bool,
    /// Whether nothing has been published or rolled out since this rollout.
    pub is_latest: bool,
    pub(crate) judge: Arc<RolloutJudgeRecord>,
    pub changes: Vec<ChangeId>,
    /// When it last got further.
    pub progress_ms: Millis,
}

/// The judge's options and results for one rollout, stored from level 12 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RolloutJudgeRecord {
    /// The options as the publisher gave them, so that a retry can merge them with the fleet's then current settings.
    pub requested: JudgeOptions,
    /// The requested options, merged with the fleet's settings when the rollout started.
    pub options: JudgeOptions,
    /// The batch index and details of the latest comparison.
    pub details: Option<(usize, ComparisonDetails)>,
}

/// Nodes that switch in one step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutBatch {
    pub members: Vec<BatchMember>,
    pub passed: bool,
    pub comparison: Option<TrafficComparison>,
}

/// A node that takes part in a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchMember {
    pub id: NodeId,
    pub name: String,
    /// Whether the node was serving requests when the rollout began.
    pub had_traffic: bool,
    /// Whether the node was a canary of the superseded rollout, and switches from that version directly to this one.
    pub carried: bool,
    /// The generation and time at which the node was instructed to switch, or `None` if it has not been yet.
    pub ordered: Option<(u64, Millis)>,
    pub applied_ms: Option<Millis>,
    /// Whether the node has dropped out, and so is neither judged nor waited for.
    pub excluded: bool,
}

impl BatchMember {
    fn new(node: &NodeRecord, had_traffic: bool) -> Self {
        Self {
            id: node.id,
            name: node.name.clone(),
            had_traffic,
            carried: false,
            ordered: None,
            applied_ms: None,
            excluded: false,
        }
    }

    fn node_ref(&self) -> NodeRef {
        NodeRef {
            id: self.id,
            name: self.name.clone(),
        }
    }
}

impl RolloutBatch {
    /// The members that are not excluded.
    pub fn members(&self) -> impl Iterator<Item = &BatchMember> {
        self.members.iter().filter(|it| !it.excluded)
    }
}

impl Rollout {
    /// The members that are not excluded, in rollout order.
    pub fn members(&self) -> impl Iterator<Item = &BatchMember> {
        self.batches.iter().flat_map(RolloutBatch::members)
    }

    /// Whether the rollout has ended and will switch no more nodes. A completed rollout can still be rolled back while it is
    /// monitored for regressions.
    pub fn is_finished(&self) -> bool {
        matches!(
            self.phase,
            RolloutPhase::RolledBack | RolloutPhase::Complete | RolloutPhase::Superseded
        )
    }

    /// Whether the rollout has neither finished nor failed. It may be paused.
    pub fn is_in_progress(&self) -> bool {
        !self.is_finished() && !self.has_failed()
    }

    /// Whether it stands for a change that waits. No node takes part yet, and it is in nobody's way.
    pub fn is_parked(&self) -> bool {
        self.phase == RolloutPhase::Preparing && !self.is_latest
    }

    pub fn has_failed(&self) -> bool {
        matches!(
            self.phase,
            RolloutPhase::Halted | RolloutPhase::RollingBack | RolloutPhase::RolledBack
        )
    }

    pub fn is_paused(&self) -> bool {
        self.is_in_progress() && self.reason.is_some()
    }

    pub fn is_watched(&self) -> bool {
        self.watched_until_ms.is_some()
    }

    /// Whether a failure rolls the nodes back. A restart cannot be undone.
    pub fn rolls_back(&self) -> bool {
        self.rules.on_failure == FailureAction::RollBack && self.change != RolloutChange::Restart
    }

    /// Whether the traffic of the switched nodes is currently being checked for regressions.
    pub fn is_judged(&self) -> bool {
        matches!(
            self.phase,
            RolloutPhase::Verifying | RolloutPhase::AwaitingApproval
        ) || self.is_watched()
    }

    /// The latest comparison of the current batch.
    pub fn comparison(&self) -> Option<&TrafficComparison> {
        self.batches.get(self.batch_index)?.comparison.as_ref()
    }

    /// The end of the warm-up, after which samples count for latency and external checks run.
    pub fn warm_from_ms(&self, state: &ClusterState) -> Millis {
        let switched_ms = self.members().filter_map(|it| it.applied_ms).max();
        let settings = &state.judge_options(self).settings;
        switched_ms.unwrap_or(self.since_ms) + settings.warm_up_ms(self.rules.verify_ms)
    }

    /// Whether verification was configured, but no batch had enough traffic or statistics to be judged.
    pub fn is_unjudged(&self) -> bool {
        let is_judged = |it: &RolloutBatch| it.comparison.as_ref().is_some_and(|it| !it.quiet);
        let verified = self.batches.len().saturating_sub(1).max(1);
        self.rules.verify_ms > 0 && !self.batches.iter().take(verified).any(is_judged)
    }

    /// Whether the verification window has ended with too few requests to judge.
    pub fn waits_for_traffic(&self) -> bool {
        let is_over = |it: &TrafficComparison| it.until_ms >= it.since_ms + self.rules.verify_ms;
        self.phase == RolloutPhase::Verifying
            && self.comparison().is_some_and(|it| it.quiet && is_over(it))
    }

    /// Whether the node was instructed to switch and has applied the rollout's change.
    pub fn has_switched(&self, member: &BatchMember, node: &NodeRecord, epoch: u64) -> bool {
        let has_gateway =
            !matches!(self.change, RolloutChange::Gateway(kind) if kind != node.gateway);
        let serves = |(generation, _)| node.serves(self.version, (epoch, generation));
        has_gateway && member.ordered.is_some_and(serves)
    }

    pub fn allows(&self, action: RolloutAction) -> bool {
        let is_halted = self.phase == RolloutPhase::Halted;
        match action {
            RolloutAction::Pause => {
                self.is_in_progress() && !matches!(self.reason, Some(RolloutReason::Paused { .. }))
            }
            RolloutAction::Resume => self.is_paused() || is_halted,
            RolloutAction::Approve => {
                self.phase == RolloutPhase::AwaitingApproval || self.waits_for_traffic()
            }
            RolloutAction::Abort => {
                let can_roll_back = self.is_watched() && self.change != RolloutChange::Restart;
                self.is_in_progress() || is_halted || can_roll_back
            }
            RolloutAction::Retry => self.barred || (self.is_latest && self.has_failed()),
        }
    }

    /// Describes the change for messages: `v7`, `the restart` or `the change to KrakenD`.
    pub fn subject(&self) -> String {
        match self.change {
            RolloutChange::Version => format!("v{}", self.version),
            RolloutChange::Restart => "the restart".into(),
            RolloutChange::Gateway(kind) => format!("the change to {}", kind.name()),
        }
    }

    /// The CLI command that applies the action `verb` to this rollout. It names even the fleet
    /// `default`, because the reader's profile may select another.
    pub fn command(&self, verb: &str) -> String {
        format!(
            "krakend-cluster-manager rollout {verb} {} --fleet {}",
            self.id, self.fleet
        )
    }
}
