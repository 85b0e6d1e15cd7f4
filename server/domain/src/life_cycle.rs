//! Plans each node's life-cycle transitions (active, unreachable, down, removed) from the leader's view of sessions and gossip.

use std::collections::{BTreeMap, VecDeque};

use crate::{ClusterState, Command, Millis, NodeId, NodeRecord, NodeState};

/// The timeouts for the transitions of a node's life cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLifeCycleTimeouts {
    /// How long a node may be silent before it is marked unreachable, if gossip does not know it or this leader has never had
    /// contact with it.
    pub silent_ms: u64,
    /// How long a node stays `unreachable` before it is marked `down`.
    pub grace_ms: u64,
    /// How long a node stays `down` before it is `removed`.
    pub reap_ms: u64,
    /// How long a node may have a session but no gossip before its UDP is reported as blocked.
    pub blocked_ms: u64,
}

impl Default for NodeLifeCycleTimeouts {
    fn default() -> Self {
        Self {
            silent_ms: 10_000,
            grace_ms: 60_000,
            reap_ms: 259_200_000,
            blocked_ms: 30_000,
        }
    }
}

/// A node's liveness according to gossip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GossipLiveness {
    Alive,
    Suspect,
    Down,
    /// The node announced that it is leaving.
    Left,
    /// The node announced that its lease has expired. It keeps serving, outside the cluster.
    Withdrawn,
    Unknown,
    /// The node does not gossip, so only its session shows that it is alive.
    Disabled,
}

impl GossipLiveness {
    pub fn is_alive(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

/// The leader's current evidence about whether a node is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLiveness {
    /// Whether the node has a session with this leader.
    pub has_session: bool,
    pub gossip: GossipLiveness,
    /// Time since this leader's last contact with the node, or since its election if that is more recent.
    pub silent_ms: u64,
    /// Whether this leader has ever had contact with the node.
    pub ever_seen: bool,
    /// Whether the node announced in gossip that it is leaving, and has shown no activity since.
    pub left: bool,
    /// Whether the node also gave up its seat when it left.
    pub left_permanently: bool,
    /// Whether the node responded to a probe that this leader sent after the node became unreachable.
    pub responded: bool,
    /// How long the node has had a session without being visible in gossip.
    pub blocked_ms: u64,
    /// How often the node became unreachable recently; see [`FlapHistory`].
    pub flaps: u32,
}

impl Default for NodeLiveness {
    fn default() -> Self {
        Self {
            has_session: false,
            gossip: GossipLiveness::Unknown,
            silent_ms: 0,
            ever_seen: false,
            left: false,
            left_permanently: false,
            responded: false,
            blocked_ms: 0,
            flaps: 0,
        }
    }
}

/// How often a node became unreachable within the last ten minutes, by the leader's own clock.
#[derive(Clone, Debug, Default)]
pub struct FlapHistory(VecDeque<u64>);

impl FlapHistory {
    const WINDOW_MS: u64 = 600_000;
    const MAX_ENTRIES: usize = 32;

    pub fn record(&mut self, now_ms: u64) {
        self.0.push_back(now_ms);
        while self.0.len() > Self::MAX_ENTRIES {
            self.0.pop_front();
        }
    }

    pub fn count(&mut self, now_ms: u64) -> u32 {
        while self
            .0
            .front()
            .is_some_and(|at| now_ms.saturating_sub(*at) > Self::WINDOW_MS)
        {
            self.0.pop_front();
        }
        self.0.len() as u32
    }
}

/// The number of flaps that are recorded without delay. Each further flap doubles how long the node must be silent to be marked
/// unreachable again, so that an unstable link does not flood the log and the event history. A node that returns still becomes
/// active immediately.
const UNDAMPED_FLAPS: u32 = 2;
const MAX_FLAP_DELAY_MS: u64 = 60_000;

/// How long a flapping node must be silent to be marked unreachable: 0 for the first flaps, then 2, 4, 8 s and so on, capped at
/// one minute and at half the grace period.
fn flap_delay_ms(flaps: u32, settings: &NodeLifeCycleTimeouts) -> u64 {
    let Some(excess) = flaps.checked_sub(UNDAMPED_FLAPS) else {
        return 0;
    };
    let doubled = 1_000u64 << excess.min(10);
    match excess {
        0 => 0,
        _ => doubled.min(MAX_FLAP_DELAY_MS).min(settings.grace_ms / 2),
    }
}

/// Plans the commands for the life-cycle transitions that are due. The function is pure: the same state, observations and time give
/// the same plan.
pub fn plan_life_cycle(
    state: &ClusterState,
    observed: &BTreeMap<NodeId, NodeLiveness>,
    now: Millis,
    settings: &NodeLifeCycleTimeouts,
) -> Vec<Command> {
    let step = |node: &NodeRecord| {
        let liveness = observed.get(&node.id).copied().unwrap_or_default();
        let was_blocked = state.gossip_blockage(node.id).is_some();
        let steps = [
            next_transition(node, liveness, now, settings)
                .map(|step| skip_down_if_ephemeral(state, step)),
            next_gossip_report(node, liveness, was_blocked, settings),
        ];
        steps.into_iter().flatten()
    };
    let steps = state.nodes().flat_map(step);
    // Do not remove nodes on the basis of an unconfirmed clock jump.
    let is_clock_held = state.clock_hold().is_some();
    steps
        .filter(|step| !is_clock_held || !is_removal(step))
        .collect()
}

/// Turns a transition to `down` into a removal if the node is ephemeral, because such a node never returns.
fn skip_down_if_ephemeral(state: &ClusterState, mut step: Command) -> Command {
    if let Command::SetNodeState { node_id, to, .. } = &mut step
        && *to == NodeState::Down
        && state.is_ephemeral(*node_id)
        && state.clock_hold().is_none()
    {
        *to = NodeState::Removed;
    }
    step
}

fn is_removal(step: &Command) -> bool {
    matches!(
        step,
        Command::SetNodeState {
            to: NodeState::Removed,
            ..
        }
    )
}

fn next_transition(
    node: &NodeRecord,
    liveness: NodeLiveness,
    now: Millis,
    settings: &NodeLifeCycleTimeouts,
) -> Option<Command> {
    let alive = liveness.has_session || liveness.gossip.is_alive();
    let in_state_ms = now.saturating_sub(node.state_since_ms);
    let step = |to, reason: String| {
        Some(Command::SetNodeState {
            node_id: node.id,
            from: node.state,
            from_since_ms: node.state_since_ms,
            to,
            reason,
        })
    };
    match node.state {
        NodeState::Active | NodeState::Unreachable | NodeState::Down if liveness.left && !alive => {
            Some(Command::ReturnLease {
                node_id: node.id,
                until_ms: node.lease_until_ms,
                hold_seat: !liveness.left_permanently,
            })
        }
        NodeState::Active if !alive && is_unreachable(liveness, settings) => {
            step(NodeState::Unreachable, unreachable_reason(liveness))
        }
        // Gossip alone does not reactivate a node, because its view may be stale. A suspect has not proved that it is alive, and
        // a leader that was partitioned or paused may still list a node as alive that has died since.
        NodeState::Unreachable if liveness.has_session || liveness.responded => {
            step(NodeState::Active, "it answers again".into())
        }
        NodeState::Unreachable
            if in_state_ms >= settings.grace_ms
                && liveness.gossip != GossipLiveness::Alive
                && is_silent_past_grace(liveness, settings) =>
        {
            step(
                NodeState::Down,
                "no heartbeat for the whole grace period".into(),
            )
        }
        NodeState::Down if in_state_ms >= settings.reap_ms => {
            step(NodeState::Removed, reap_reason(node, now))
        }
        _ => None,
    }
}

/// Whether a node has been silent long enough to be marked unreachable. A new leader gives nodes time to reconnect regardless of
/// gossip, because some nodes have a session but no gossip.
fn is_unreachable(liveness: NodeLiveness, settings: &NodeLifeCycleTimeouts) -> bool {
    let flap_delay_ms = flap_delay_ms(liveness.flaps, settings);
    let is_down_in_gossip = matches!(
        liveness.gossip,
        GossipLiveness::Down | GossipLiveness::Withdrawn
    );
    let threshold_ms = if is_down_in_gossip && liveness.ever_seen {
        flap_delay_ms
    } else {
        flap_delay_ms.max(settings.silent_ms)
    };
    liveness.silent_ms >= threshold_ms
}

/// Whether a node has been silent long enough to be marked down. Any contact restarts the grace period. If this leader has never
/// had contact with the node, a shorter silence suffices, because the caller also checks how long the node has been unreachable
/// according to the replicated state.
fn is_silent_past_grace(liveness: NodeLiveness, settings: &NodeLifeCycleTimeouts) -> bool {
    let threshold_ms = if liveness.ever_seen {
        settings.grace_ms
    } else {
        settings.grace_ms.min(settings.silent_ms)
    };
    liveness.silent_ms >= threshold_ms
}

/// Returns the reason for the event that reports the removal of a long-down node. This is the last report about the node, so it
/// includes how long the node's lease remains valid.
fn reap_reason(node: &NodeRecord, now: Millis) -> String {
    const HOUR_MS: Millis = 3_600_000;
    let text = "down for the whole reap time";
    match node.lease_until_ms.saturating_sub(now).div_ceil(HOUR_MS) {
        0 => text.into(),
        hours => {
            format!("{text}; if it is still running, its lease is valid for up to {hours} h more")
        }
    }
}

fn unreachable_reason(liveness: NodeLiveness) -> String {
    let cause = match liveness.gossip {
        GossipLiveness::Down => "no heartbeat",
        GossipLiveness::Withdrawn => {
            "its lease has ended and it left the cluster: it serves with the limits of the free version"
        }
        _ => "no contact",
    };
    match liveness.flaps {
        0 | 1 => cause.into(),
        flaps => format!("{cause}; it flapped {flaps} times in ten minutes"),
    }
}

/// Returns a report if gossip to a node with a session has become blocked or unblocked.
fn next_gossip_report(
    node: &NodeRecord,
    liveness: NodeLiveness,
    was_blocked: bool,
    settings: &NodeLifeCycleTimeouts,
) -> Option<Command> {
    let blocked = if was_blocked {
        // A node stays marked as blocked until gossip shows it alive, or it is down or removed. So a new leader that has not seen
        // the node in gossip yet does not clear the mark.
        node.gossips()
            && !liveness.gossip.is_alive()
            && !matches!(node.state, NodeState::Down | NodeState::Removed)
    } else {
        node.state == NodeState::Active && liveness.blocked_ms >= settings.blocked_ms
    };
    (blocked != was_blocked).then_some(Command::ReportGossip {
        node_id: node.id,
        blocked,
    })
}

#[cfg(test)]
mod tests;
