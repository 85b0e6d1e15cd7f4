//! The faults that an active node can have although it is alive, and the leader's planner that finds them.
//!
//! They are stored, so that every manager shows them and a new leader does not forget them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    ClusterState, Command, HOUR_MS, MINUTE_MS, Millis, NodeId, NodeRecord, NodeState,
    SAFE_DEFAULTS_LEVEL, format_duration,
};

/// How long a node may lack a session or make no progress. It outlasts a failover and the start of a KrakenD.
pub const CONDITION_DELAY: Duration = Duration::from_secs(15);
/// A change of the access list is overdue at this age. Under constant changes, a healthy node always lacks the newest ones.
const ACCESS_TRANSIT_MS: u64 = 3_000;
/// A heartbeat's time in transit is part of a clock's offset, and is far below this.
const MAX_CLOCK_OFFSET_MS: u64 = 30_000;
/// Bounds the size of one log entry. The other nodes follow in the next.
const MAX_NODES_PER_COMMAND: usize = 1_000;

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NodeConditionKind {
    /// Only gossip shows that the node is alive, so it gets no versions and no revocations.
    NoSession,
    /// The node has neither applied nor refused the version that it is ordered to serve.
    VersionBehind,
    /// The node has not confirmed the newest API keys and revocations.
    AccessBehind,
    /// The node's gateway cannot accept connections.
    NotAccepting,
    /// The node's clock differs from the leader's. From feature level 15 on.
    ClockOff,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCondition {
    pub since_ms: Millis,
    /// The node's own error message, or the extent of its fault.
    pub error: String,
}

/// What the leader has last reported about an active node. The default is not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeConditions {
    pub raised: BTreeMap<NodeConditionKind, NodeCondition>,
    /// The name of the follower that relays the node's session.
    pub relayed_by: Option<String>,
}

/// What the leader knows of a node besides the state.
#[derive(Clone, Debug, Default)]
pub struct NodeObservation {
    pub session: Option<SessionObservation>,
    /// The revision of its fleet's access list that the node has confirmed to this leader.
    pub access_revision: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub struct SessionObservation {
    pub relayed_by: Option<String>,
    pub accept_error: Option<String>,
    /// How far the node's clock is ahead of the leader's.
    pub clock_offset_ms: i64,
}

/// A sign of a fault, which becomes a condition if it lasts.
struct Symptom {
    kind: NodeConditionKind,
    /// Changes whenever the node applies a version. Under constant publications a healthy node is always slightly behind.
    progress: Option<u64>,
    error: String,
}

struct PendingCondition {
    progress: Option<u64>,
    /// On the clock of [`ConditionPlanner::plan`].
    raise_at: Duration,
    since_ms: Millis,
}

/// Finds the conditions of all nodes during one leader's term.
#[derive(Default)]
pub struct ConditionPlanner {
    pending: BTreeMap<(NodeId, NodeConditionKind), PendingCondition>,
}

impl NodeConditionKind {
    /// The stable name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoSession => "no-session",
            Self::VersionBehind => "version-behind",
            Self::AccessBehind => "access-behind",
            Self::NotAccepting => "not-accepting",
            Self::ClockOff => "clock-off",
        }
    }

    fn delay(self) -> Duration {
        match self {
            Self::NotAccepting => Duration::ZERO,
            Self::NoSession | Self::VersionBehind | Self::AccessBehind | Self::ClockOff => {
                CONDITION_DELAY
            }
        }
    }
}

impl ConditionPlanner {
    /// Returns the command that stores the changed conditions. `elapsed` is from a monotonic clock.
    pub fn plan(
        &mut self,
        state: &ClusterState,
        observe: impl Fn(&NodeRecord) -> NodeObservation,
        elapsed: Duration,
        now: Millis,
    ) -> Option<Command> {
        let mut previous = std::mem::take(&mut self.pending);
        let none = NodeConditions::default();
        let mut changes = Vec::new();
        for node in state.nodes().filter(|node| node.state == NodeState::Active) {
            let stored = state.node_conditions(node.id).unwrap_or(&none);
            let observed = observe(node);
            let mut conditions = NodeConditions::default();
            for symptom in find_symptoms(state, node, &observed, stored, now) {
                let key = (node.id, symptom.kind);
                let pending = match (previous.remove(&key), stored.raised.get(&symptom.kind)) {
                    (Some(pending), _) if pending.progress == symptom.progress => pending,
                    // An earlier leader has raised it.
                    (None, Some(raised)) => PendingCondition {
                        progress: symptom.progress,
                        raise_at: elapsed,
                        since_ms: raised.since_ms,
                    },
                    _ => PendingCondition {
                        progress: symptom.progress,
                        raise_at: elapsed + symptom.kind.delay(),
                        since_ms: now,
                    },
                };
                if elapsed >= pending.raise_at {
                    let condition = NodeCondition {
                        since_ms: pending.since_ms,
                        error: symptom.error,
                    };
                    conditions.raised.insert(symptom.kind, condition);
                }
                self.pending.insert(key, pending);
            }
            if let Some(session) = observed.session {
                conditions.relayed_by = session.relayed_by;
            } else if !conditions
                .raised
                .contains_key(&NodeConditionKind::NoSession)
            {
                conditions.relayed_by.clone_from(&stored.relayed_by);
            }
            if conditions != *stored && changes.len() < MAX_NODES_PER_COMMAND {
                changes.push((node.id, conditions));
            }
        }
        if changes.is_empty() {
            return None;
        }
        Some(Command::SetNodeConditions(changes))
    }
}

fn find_symptoms(
    state: &ClusterState,
    node: &NodeRecord,
    observed: &NodeObservation,
    stored: &NodeConditions,
    now: Millis,
) -> Vec<Symptom> {
    let symptom = |kind, progress| Symptom {
        kind,
        progress,
        error: String::new(),
    };
    let mut symptoms = Vec::new();
    if observed.session.is_none() {
        symptoms.push(symptom(NodeConditionKind::NoSession, None));
    }
    let ordered = state.order(node).version;
    let applied = node.applied.as_ref().map(|applied| applied.number);
    if ordered > 0 && applied != Some(ordered) && node.refusal_of(ordered).is_none() {
        symptoms.push(symptom(NodeConditionKind::VersionBehind, applied));
    }
    if is_access_behind(state, node, observed, stored, now) {
        symptoms.push(symptom(NodeConditionKind::AccessBehind, None));
    }
    let accept_error = match &observed.session {
        Some(session) => session.accept_error.as_ref(),
        None => stored
            .raised
            .get(&NodeConditionKind::NotAccepting)
            .map(|raised| &raised.error),
    };
    if let Some(error) = accept_error {
        symptoms.push(Symptom {
            error: error.clone(),
            ..symptom(NodeConditionKind::NotAccepting, None)
        });
    }
    if let Some(offset) = clock_offset(state, observed, stored) {
        symptoms.push(Symptom {
            error: offset,
            ..symptom(NodeConditionKind::ClockOff, None)
        });
    }
    symptoms
}

/// Such as `2 d behind`, if the node's clock is wrong. It is rounded, so that it rarely changes.
fn clock_offset(
    state: &ClusterState,
    observed: &NodeObservation,
    stored: &NodeConditions,
) -> Option<String> {
    let Some(session) = &observed.session else {
        let raised = stored.raised.get(&NodeConditionKind::ClockOff)?;
        return Some(raised.error.clone());
    };
    let distance_ms = session.clock_offset_ms.unsigned_abs();
    if distance_ms <= MAX_CLOCK_OFFSET_MS || state.meta().feature_level < SAFE_DEFAULTS_LEVEL {
        return None;
    }
    let unit_ms = if distance_ms < HOUR_MS {
        MINUTE_MS
    } else {
        HOUR_MS
    };
    let distance = format_duration((distance_ms + unit_ms / 2) / unit_ms * unit_ms);
    let direction = if session.clock_offset_ms < 0 {
        "behind"
    } else {
        "ahead"
    };
    Some(format!("{distance} {direction}"))
}

fn is_access_behind(
    state: &ClusterState,
    node: &NodeRecord,
    observed: &NodeObservation,
    stored: &NodeConditions,
    now: Millis,
) -> bool {
    let list = state.access_list(&node.fleet);
    let revision = list.meta().revision;
    if revision == 0 {
        return false;
    }
    if observed.access_revision.is_some() || observed.session.is_some() {
        let mut unconfirmed = list.changes_after(observed.access_revision.unwrap_or(0));
        let oldest = unconfirmed.next();
        return oldest.is_some_and(|record| record.entry.changed_ms + ACCESS_TRANSIT_MS <= now);
    }
    // The node has not reached this leader, so it lacks at least what has changed since its last session.
    let lost_session = stored.raised.get(&NodeConditionKind::NoSession);
    stored.raised.contains_key(&NodeConditionKind::AccessBehind)
        || lost_session.is_some_and(|lost| list.changed_ms_at(revision) >= lost.since_ms)
}
