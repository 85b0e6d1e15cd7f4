//! The policy that configures how changes are rolled out in a fleet.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{ClusterState, NodeId};

/// Upper bound on a verification window and on a node's deadline.
pub(super) const MAX_DURATION_S: u64 = 86_400;
const MAX_STAGES: usize = 20;
const MAX_CANARY_TEXT_BYTES: usize = 10_000;
const DEFAULT_VERIFY_S: u64 = 300;
/// The default time that a node has to prepare or switch. A download may take 30 s, and KrakenD 15 s for each configuration check
/// and for its start.
const DEFAULT_DEADLINE_S: u64 = 120;

/// An invalid policy. The message names the value and what is expected instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PolicyError(pub(super) String);

/// A number of nodes, absolute or as a percentage of the fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeCountOrPercent {
    Nodes(u32),
    Percent(u8),
}

/// Selects the nodes that switch first. Append new variants at the end: their index is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CanarySelector {
    Size(NodeCountOrPercent),
    /// One node for each value of this label.
    Each(String),
    Named(Vec<String>),
    Labelled {
        key: String,
        value: String,
    },
}

/// The sizes of the batches after the canary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchSizes {
    /// The cumulative number of switched nodes after each batch. The remaining nodes form the last batch.
    UpTo(Vec<NodeCountOrPercent>),
    /// The size of every batch.
    Each(NodeCountOrPercent),
}

/// How a rollout reacts to a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureAction {
    RollBack,
    Halt,
}

/// How a rollout reacts if a window has too few requests to be judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LowTrafficAction {
    Wait,
    Proceed,
}

/// The rollout settings that a user has set for a fleet or for a single rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutPolicy {
    /// Whether unset values are derived from the fleet's size when a rollout begins.
    pub recommended: bool,
    pub canary: Option<CanarySelector>,
    pub batches: Option<BatchSizes>,
    pub max_unavailable: Option<NodeCountOrPercent>,
    pub verify_s: Option<u64>,
    pub on_failure: Option<FailureAction>,
    pub approval: Option<bool>,
    pub node_deadline_s: Option<u64>,
    pub when_quiet: Option<LowTrafficAction>,
}

/// A policy with all values resolved for one rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedRolloutPolicy {
    /// Whether the first batch is a canary.
    pub has_canary: bool,
    pub max_unavailable: u32,
    pub verify_ms: u64,
    pub on_failure: FailureAction,
    pub approval: bool,
    pub node_deadline_ms: u64,
    pub when_quiet: LowTrafficAction,
}

impl RolloutPolicy {
    /// Fills unset values from `other`.
    pub fn or(self, other: Self) -> Self {
        Self {
            recommended: self.recommended || other.recommended,
            canary: self.canary.or(other.canary),
            batches: self.batches.or(other.batches),
            max_unavailable: self.max_unavailable.or(other.max_unavailable),
            verify_s: self.verify_s.or(other.verify_s),
            on_failure: self.on_failure.or(other.on_failure),
            approval: self.approval.or(other.approval),
            node_deadline_s: self.node_deadline_s.or(other.node_deadline_s),
            when_quiet: self.when_quiet.or(other.when_quiet),
        }
    }

    /// Rejects settings with which no rollout could work.
    pub fn validate(&self) -> Result<(), PolicyError> {
        let problem = if self.verify_s.is_some_and(|it| it > MAX_DURATION_S) {
            "the verification window can be a day at most"
        } else if (self.node_deadline_s).is_some_and(|it| !(1..=MAX_DURATION_S).contains(&it)) {
            "a node's deadline must be between a second and a day"
        } else if self
            .max_unavailable
            .is_some_and(NodeCountOrPercent::is_zero)
        {
            "at least one node must be allowed to be unavailable, or none could switch"
        } else {
            return Ok(());
        };
        Err(PolicyError(problem.into()))
    }

    /// If `recommended` is set, fills unset values with the recommendations for a fleet of this size.
    pub(super) fn for_fleet(self, nodes: usize, zones: usize) -> Self {
        use NodeCountOrPercent::{Nodes, Percent};
        if !self.recommended {
            return self;
        }
        let (canary, minutes, batches, unavailable) = match nodes {
            ..=10 => (1, 5, BatchSizes::Each(Nodes(1)), Nodes(1)),
            11..=200 => (2, 10, BatchSizes::UpTo(vec![Percent(25)]), Percent(10)),
            _ => {
                let batches = BatchSizes::UpTo(vec![Percent(10), Percent(50)]);
                (
                    Percent(1).resolve(nodes).max(zones),
                    15,
                    batches,
                    Percent(5),
                )
            }
        };
        self.or(Self {
            canary: Some(CanarySelector::Size(Nodes(canary as u32))),
            batches: Some(batches),
            max_unavailable: Some(unavailable),
            verify_s: Some(minutes * 60),
            ..Self::default()
        })
    }

    /// Defaults to one canary if approval or verification is requested without batches, because both need a switched node to
    /// observe.
    pub(super) fn canary_or_default(&self) -> CanarySelector {
        let needs_canary = self.approval == Some(true) || self.verify_s.is_some_and(|it| it > 0);
        let size = u32::from(needs_canary && self.batches.is_none());
        let fallback = CanarySelector::Size(NodeCountOrPercent::Nodes(size));
        self.canary.clone().unwrap_or(fallback)
    }

    /// Whether a version is judged or approved on some nodes before the others get it.
    pub(super) fn verifies(&self) -> bool {
        let rules = self.rules(0, false);
        self.recommended || rules.verify_ms > 0 || rules.approval
    }

    pub(super) fn rules(&self, nodes: usize, has_canary: bool) -> ResolvedRolloutPolicy {
        let is_staged = self.batches.as_ref().is_some_and(|it| !it.is_rest())
            || !matches!(self.canary_or_default(), CanarySelector::Size(size) if size.is_zero());
        let default_s = if is_staged { DEFAULT_VERIFY_S } else { 0 };
        let unavailable = match self.max_unavailable {
            None => nodes,
            Some(NodeCountOrPercent::Nodes(count)) => count as usize,
            // Round the percentage down, because `max_unavailable` is an upper limit.
            Some(NodeCountOrPercent::Percent(share)) => nodes * usize::from(share) / 100,
        };
        ResolvedRolloutPolicy {
            has_canary,
            max_unavailable: unavailable.max(1) as u32,
            verify_ms: self.verify_s.unwrap_or(default_s) * 1_000,
            on_failure: self.on_failure.unwrap_or(FailureAction::RollBack),
            approval: self.approval.unwrap_or(false),
            node_deadline_ms: self.node_deadline_s.unwrap_or(DEFAULT_DEADLINE_S) * 1_000,
            when_quiet: self.when_quiet.unwrap_or(LowTrafficAction::Wait),
        }
    }
}

impl NodeCountOrPercent {
    /// The node count in a fleet of `nodes`. Rounds up, so that any non-zero percentage is at least one node.
    pub(super) fn resolve(self, nodes: usize) -> usize {
        match self {
            Self::Nodes(count) => count as usize,
            Self::Percent(share) => (nodes * usize::from(share)).div_ceil(100),
        }
    }

    fn is_zero(self) -> bool {
        matches!(self, Self::Nodes(0) | Self::Percent(0))
    }
}

impl CanarySelector {
    /// Whether the selector matches this node by its name or label.
    pub(crate) fn selects(&self, state: &ClusterState, id: NodeId, name: &str) -> bool {
        match self {
            Self::Named(names) => names.iter().any(|it| it == name),
            Self::Labelled { key, value } => state.label(id, key) == Some(value),
            Self::Size(_) | Self::Each(_) => false,
        }
    }

    /// Parses `name:A,B` or `label:KEY=VALUE`.
    fn parse_selector(text: &str) -> Option<Self> {
        if let Some(names) = after_prefix(text, "name") {
            let names = names.split(',').map(str::trim).filter(|it| !it.is_empty());
            let names: Vec<_> = names.map(Into::into).collect();
            return (!names.is_empty()).then_some(Self::Named(names));
        }
        let (key, value) = after_prefix(text, "label")?.split_once('=')?;
        super::is_label_key(key.trim()).then(|| Self::Labelled {
            key: key.trim().into(),
            value: value.trim().into(),
        })
    }
}

impl BatchSizes {
    fn is_rest(&self) -> bool {
        matches!(self, Self::UpTo(stages) if stages.is_empty())
    }
}

pub(super) fn invalid_value(text: &str, expected: &str) -> PolicyError {
    let text: String = text.chars().take(80).collect();
    PolicyError(format!("{text:?} is not {expected}"))
}

/// The text after `prefix:`.
fn after_prefix<'t>(text: &'t str, prefix: &str) -> Option<&'t str> {
    let (head, rest) = text.split_once(':')?;
    head.trim()
        .eq_ignore_ascii_case(prefix)
        .then(|| rest.trim())
}

impl FromStr for NodeCountOrPercent {
    type Err = PolicyError;

    fn from_str(text: &str) -> Result<Self, PolicyError> {
        let parsed = match text.trim().strip_suffix('%') {
            Some(share) => {
                let share = share.trim().parse().ok().filter(|it| *it <= 100);
                share.map(Self::Percent)
            }
            None => text.trim().parse().ok().map(Self::Nodes),
        };
        parsed.ok_or_else(|| invalid_value(text, "a number of nodes (2) or a whole share (10%)"))
    }
}

impl FromStr for CanarySelector {
    type Err = PolicyError;

    fn from_str(text: &str) -> Result<Self, PolicyError> {
        let parsed = match after_prefix(text, "each") {
            Some(label) => super::is_label_key(label).then(|| Self::Each(label.into())),
            None if text.trim().eq_ignore_ascii_case("none") => {
                Some(Self::Size(NodeCountOrPercent::Nodes(0)))
            }
            None if text.len() > MAX_CANARY_TEXT_BYTES => None,
            None => Self::parse_selector(text).or_else(|| text.parse().ok().map(Self::Size)),
        };
        let expected = "a number of nodes (2), a whole share (5%), one node for each value of a label (each:zone), or chosen nodes (name:gw1,gw2 or label:track=canary)";
        parsed.ok_or_else(|| invalid_value(text, expected))
    }
}

impl FromStr for BatchSizes {
    type Err = PolicyError;

    fn from_str(text: &str) -> Result<Self, PolicyError> {
        let amount = |it: &str| {
            it.parse()
                .ok()
                .filter(|it: &NodeCountOrPercent| !it.is_zero())
        };
        let grows = |pair: &[NodeCountOrPercent]| match *pair {
            [NodeCountOrPercent::Nodes(a), NodeCountOrPercent::Nodes(b)] => a < b,
            [
                NodeCountOrPercent::Percent(a),
                NodeCountOrPercent::Percent(b),
            ] => a < b,
            _ => true,
        };
        let parsed = match after_prefix(text, "each") {
            Some(size) => amount(size).map(Self::Each),
            None => {
                let parts = text.split(',').map(str::trim).filter(|it| !it.is_empty());
                let mut parts: Vec<_> = parts.collect();
                parts.pop_if(|last| last.eq_ignore_ascii_case("rest"));
                let stages: Option<Vec<_>> = parts.into_iter().map(amount).collect();
                let is_valid = |it: &Vec<_>| it.len() <= MAX_STAGES && it.windows(2).all(grows);
                stages.filter(is_valid).map(Self::UpTo)
            }
        };
        let expected = "a growing list of up to 20 totals (10%,50%), the size of every batch (each:1), or `rest`";
        parsed.ok_or_else(|| invalid_value(text, expected))
    }
}

impl fmt::Display for NodeCountOrPercent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes(count) => write!(f, "{count}"),
            Self::Percent(share) => write!(f, "{share}%"),
        }
    }
}

impl fmt::Display for CanarySelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Size(size) => size.fmt(f),
            Self::Each(label) => write!(f, "each:{label}"),
            Self::Named(names) => write!(f, "name:{}", names.join(",")),
            Self::Labelled { key, value } => write!(f, "label:{key}={value}"),
        }
    }
}

impl fmt::Display for BatchSizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Each(size) => write!(f, "each:{size}"),
            Self::UpTo(stages) if stages.is_empty() => f.write_str("rest"),
            Self::UpTo(stages) => {
                let stages: Vec<_> = stages.iter().map(NodeCountOrPercent::to_string).collect();
                f.write_str(&stages.join(","))
            }
        }
    }
}

impl RolloutPolicy {
    pub(super) fn describe_settings(&self) -> Vec<String> {
        let flag = |is_set: bool, text: &str| is_set.then(|| text.to_owned());
        let parts = [
            flag(self.recommended, "recommended"),
            self.canary.as_ref().map(|it| format!("canary {it}")),
            self.batches.as_ref().map(|it| format!("batches {it}")),
            (self.max_unavailable).map(|it| format!("at most {it} unavailable")),
            self.verify_s.map(|it| format!("verify {it} s")),
            flag(
                self.on_failure == Some(FailureAction::Halt),
                "halt on failure",
            ),
            flag(self.approval == Some(true), "approval"),
            (self.node_deadline_s).map(|it| format!("node deadline {it} s")),
            flag(
                self.when_quiet == Some(LowTrafficAction::Proceed),
                "proceed when quiet",
            ),
        ];
        parts.into_iter().flatten().collect()
    }
}

impl fmt::Display for RolloutPolicy {
    /// Formats the policy for events and the audit trail.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.describe_settings();
        if parts.is_empty() {
            f.write_str("preparation only")
        } else {
            f.write_str(&parts.join(", "))
        }
    }
}
