//! Staged rollouts. A rollout is a record in the state; the leader looks at nodes and statistics, [`next_step`] decides, and `apply`
//! takes the step if the record is still the one that was looked at. So whoever leads next goes on, and no step is taken twice.
//!
//! Going back publishes nothing: the newest version stays the failed one, and nodes get new orders for the serving one.

mod batches;
mod evidence;
mod external_check;
mod history;
mod impact;
mod judge;
mod judge_options;
mod membership;
mod planner;
mod policy;
mod reason;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{ClusterState, Digest, FleetName, GatewayKind, Millis, NodeId, NodeRecord};

pub(crate) use batches::policy as effective_policy;
pub use batches::{RolloutPlan, plan_batches};
pub use evidence::{ReportedSample, RolloutEvidence};
pub use external_check::{
    CheckCredential, CheckKind, CheckOutcome, CheckResult, ExternalCheck, FleetJudgeConfig,
    MAX_EXTERNAL_CHECKS,
};
pub use history::TrafficHistory;
pub use impact::{ChangeImpact, EndpointImpact};
pub use judge::{
    ComparedEndpoint, ComparisonDetails, JudgeNote, JudgeVerdict, ResponseMetrics,
    RolloutJudgement, TrafficComparison,
};
pub use judge_options::{
    EndpointPattern, ExpectedFinding, FindingKind, JUDGE_LEVEL, JudgeOptions, JudgeSettings,
};
pub use membership::MEMBERSHIP_LEVEL;
pub use planner::{Observations, RolloutStep, next_step};
pub use policy::{
    BatchSizes, CanarySelector, FailureAction, LowTrafficAction, NodeAmount, PolicyError,
    RolloutPolicy, RolloutRules,
};
pub use reason::{FindingSubject, NodeRef, RequestShare, RolloutReason};

/// The feature level that brought staged rollouts and labels.
pub const ROLLOUT_LEVEL: u32 = 11;
/// How long a completed rollout is watched.
pub const WATCH_MS: u64 = 3_600_000;

/// What a node's settings say of it, such as its zone.
pub type NodeLabels = BTreeMap<String, String>;

/// Whether a label may have this name.
pub fn is_label_key(key: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-./".contains(c);
    (1..=63).contains(&key.len()) && key.chars().all(is_allowed)
}

/// What a node is to serve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeOrder {
    /// 0 before the fleet's first.
    pub version: u64,
    pub generation: u64,
    /// Whether the gateway must start anew even if it serves this version already.
    pub restart: bool,
    /// `None`: the one that runs.
    pub gateway: Option<GatewayKind>,
}

/// The orders of a fleet that has had a staged rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FleetOrders {
    /// The serving version, for every node without an order of its own.
    pub base: NodeOrder,
    /// An entry goes only when `base` gets a newer generation, or its node would ignore `base`.
    pub nodes: OrdMap<NodeId, NodeOrder>,
}

/// Pipelines may not start rollouts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutFreeze {
    pub by: String,
    pub reason: String,
    pub since_ms: Millis,
}

/// What the author of a change says about its rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutOptions {
    /// Overrides the fleet's.
    pub policy: RolloutPolicy,
    /// Why canary and freeze are skipped.
    pub urgent: Option<String>,
    /// Requests for endpoints that the version takes away are no failure.
    pub removals_confirmed: bool,
    /// A person asks, whom a freeze does not stop.
    pub attended: bool,
    /// The content is that of this earlier version, and is meant as a way back.
    pub rollback_to: Option<u64>,
    /// Only the nodes can tell whether it would serve, so they prepare it even without a policy.
    pub needs_preparing: bool,
}

impl RolloutOptions {
    /// Whether it asks for a staged rollout even in a fleet without a policy.
    pub fn wants_stages(&self) -> bool {
        self.policy != RolloutPolicy::default() || self.urgent.is_some() || self.needs_preparing
    }
}

/// What a rollout brings. Append at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutChange {
    Version,
    Restart,
    Gateway(GatewayKind),
}

/// Where a rollout stands. Append at the end: the position is the stored format.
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

/// What people do to a rollout. Append at the end: the position is the wire format.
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

    /// As in paths and on the command line.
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

/// One change on its way through a fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    pub fleet: FleetName,
    /// From 1 in each fleet.
    pub id: u64,
    /// Grows with every change of this record; a step names the one that it was planned for.
    pub revision: u64,
    pub change: RolloutChange,
    /// What its nodes serve afterwards.
    pub version: u64,
    pub digest: Digest,
    /// The serving version, to which a failure goes back.
    pub from: u64,
    pub author: String,
    pub options: RolloutOptions,
    pub rules: RolloutRules,
    pub batches: Vec<RolloutBatch>,
    /// Position of the batch at work.
    pub batch_index: usize,
    pub phase: RolloutPhase,
    /// When the phase began, or the comparison within it began anew.
    pub since_ms: Millis,
    pub started_ms: Millis,
    pub ended_ms: Option<Millis>,
    pub watched_until_ms: Option<Millis>,
    /// Why it is paused or failed, or what was found while it was watched.
    pub reason: Option<RolloutReason>,
    /// Findings that somebody has looked at, and resumed it all the same.
    pub accepted: Vec<RolloutReason>,
    /// Its content is refused until somebody retries.
    pub barred: bool,
    /// Nothing was published or rolled out since.
    pub is_latest: bool,
}

/// The judge's part of a rollout, from [`JUDGE_LEVEL`] on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RolloutJudgeRecord {
    /// As the publisher gave them, so that a retry follows the fleet's settings of its own time.
    pub requested: JudgeOptions,
    /// With the fleet's settings at the beginning.
    pub options: JudgeOptions,
    /// Of the latest comparison, and the position of its batch.
    pub details: Option<(usize, ComparisonDetails)>,
}

/// Nodes that switch in one step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutBatch {
    pub members: Vec<BatchMember>,
    pub passed: bool,
    pub comparison: Option<TrafficComparison>,
}

/// A node in a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchMember {
    pub id: NodeId,
    pub name: String,
    /// Whether it answered requests when the rollout began.
    pub had_traffic: bool,
    /// It was a canary of the rollout before, and goes from that version straight to this one.
    pub carried: bool,
    /// Generation and time of its order to switch.
    pub ordered: Option<(u64, Millis)>,
    pub applied_ms: Option<Millis>,
    /// It went away, and neither counts nor blocks.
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
    /// Those that count.
    pub fn members(&self) -> impl Iterator<Item = &BatchMember> {
        self.members.iter().filter(|it| !it.excluded)
    }
}

impl Rollout {
    /// Those that count, in their order.
    pub fn members(&self) -> impl Iterator<Item = &BatchMember> {
        self.batches.iter().flat_map(RolloutBatch::members)
    }

    /// Whether no node's order will change for it, unless it fails while it is watched.
    pub fn is_finished(&self) -> bool {
        matches!(
            self.phase,
            RolloutPhase::RolledBack | RolloutPhase::Complete | RolloutPhase::Superseded
        )
    }

    /// Whether it is on its way forward, paused or not.
    pub fn is_in_progress(&self) -> bool {
        !self.is_finished() && !self.has_failed()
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

    /// Whether a failure returns the nodes to what they had. A restart cannot be undone.
    pub fn rolls_back(&self) -> bool {
        self.rules.on_failure == FailureAction::RollBack && self.change != RolloutChange::Restart
    }

    /// Whether new nodes are being compared with old ones.
    pub fn is_judged(&self) -> bool {
        matches!(
            self.phase,
            RolloutPhase::Verifying | RolloutPhase::AwaitingApproval
        ) || self.is_watched()
    }

    /// The newest comparison of the batch at work.
    pub fn comparison(&self) -> Option<&TrafficComparison> {
        self.batches.get(self.batch_index)?.comparison.as_ref()
    }

    /// From when on samples count for latency, and external checks are asked.
    pub fn warm_from_ms(&self, state: &ClusterState) -> Millis {
        let switched_ms = self.members().filter_map(|it| it.applied_ms).max();
        let settings = &state.judge_options(self).settings;
        switched_ms.unwrap_or(self.since_ms) + settings.warm_up_ms(self.rules.verify_ms)
    }

    /// Whether it has windows, and went on after each without a judgement.
    pub fn is_unjudged(&self) -> bool {
        let is_judged = |it: &RolloutBatch| it.comparison.as_ref().is_some_and(|it| !it.quiet);
        let verified = self.batches.len().saturating_sub(1).max(1);
        self.rules.verify_ms > 0 && !self.batches.iter().take(verified).any(is_judged)
    }

    /// Whether its window is over, and too few requests came in it.
    pub fn waits_for_traffic(&self) -> bool {
        let is_over = |it: &TrafficComparison| it.until_ms >= it.since_ms + self.rules.verify_ms;
        self.phase == RolloutPhase::Verifying
            && self.comparison().is_some_and(|it| it.quiet && is_over(it))
    }

    /// Whether the node has done what its order to switch says.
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

    /// `v7`, `the restart`, `the change to KrakenD`.
    pub fn subject(&self) -> String {
        match self.change {
            RolloutChange::Version => format!("v{}", self.version),
            RolloutChange::Restart => "the restart".into(),
            RolloutChange::Gateway(kind) => format!("the change to {}", kind.name()),
        }
    }

    /// The command line that does `verb` to this rollout.
    pub fn command(&self, verb: &str) -> String {
        let fleet = match self.fleet == FleetName::default_fleet() {
            true => String::new(),
            false => format!(" --fleet {}", self.fleet),
        };
        format!("krakend-cluster-manager rollout {verb} {}{fleet}", self.id)
    }
}
