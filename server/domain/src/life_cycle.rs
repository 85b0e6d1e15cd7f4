use std::collections::{BTreeMap, VecDeque};

use crate::{ClusterState, Command, Millis, NodeId, NodeRecord, NodeState};

/// How long a node may be silent before each step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LifeCycleSettings {
    /// Silence after which a node counts as unreachable that gossip never saw, or that this leader never heard of.
    pub silent_ms: u64,
    /// `unreachable` to `down`.
    pub grace_ms: u64,
    /// `down` to `removed`.
    pub reap_ms: u64,
    /// A session without gossip for so long is told as blocked UDP.
    pub blocked_ms: u64,
}

impl Default for LifeCycleSettings {
    fn default() -> Self {
        Self {
            silent_ms: 10_000,
            grace_ms: 60_000,
            reap_ms: 259_200_000,
            blocked_ms: 30_000,
        }
    }
}

/// What gossip says of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GossipLiveness {
    Alive,
    Suspect,
    Down,
    /// Said goodbye.
    Left,
    /// Said that its lease has ended: it serves on, outside of the cluster.
    Withdrawn,
    Unknown,
}

impl GossipLiveness {
    pub fn is_alive(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

/// What the leader sees of a node at this moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLiveness {
    /// It has a session with this leader.
    pub has_session: bool,
    pub gossip: GossipLiveness,
    /// Since the last sign of life that this leader saw, counted from its election at the earliest.
    pub silent_ms: u64,
    /// Whether this leader ever had a sign of life from it.
    pub ever_seen: bool,
    /// It said goodbye in gossip after its last sign of life.
    pub left: bool,
    /// With that goodbye it has given its seat back.
    pub left_permanently: bool,
    /// It has answered a question that this leader asked after it had become unreachable.
    pub responded: bool,
    /// How long it has had a session that gossip knows nothing of.
    pub blocked_ms: u64,
    /// How often it became unreachable lately, see [`FlapHistory`].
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

/// Flaps that are written as they come. After these each doubles the silence that is waited for before the next, so
/// that a link which comes and goes does not fill log and event trail; who comes back is active at once all the same.
const UNDAMPED_FLAPS: u32 = 2;
const MAX_FLAP_DELAY_MS: u64 = 60_000;

/// The silence after which a node that flaps is called unreachable: 0 for the first, then 2, 4, 8 s and so on, up to a
/// minute or half the grace time.
fn flap_delay_ms(flaps: u32, settings: &LifeCycleSettings) -> u64 {
    let Some(excess) = flaps.checked_sub(UNDAMPED_FLAPS) else {
        return 0;
    };
    let doubled = 1_000u64 << excess.min(10);
    match excess {
        0 => 0,
        _ => doubled.min(MAX_FLAP_DELAY_MS).min(settings.grace_ms / 2),
    }
}

/// The next life-cycle steps. Pure: the same state, observations and time give the same plan.
pub fn plan_life_cycle(
    state: &ClusterState,
    observed: &BTreeMap<NodeId, NodeLiveness>,
    now: Millis,
    settings: &LifeCycleSettings,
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
    // Nobody is reaped on the word of a clock that jumped.
    let is_clock_held = state.clock_hold().is_some();
    steps
        .filter(|step| !is_clock_held || !is_removal(step))
        .collect()
}

/// An ephemeral node does not come back, so it is removed where another one would be down.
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
    settings: &LifeCycleSettings,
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
        // What gossip believes may be older than the silence: of a suspect it waits for a sign of life itself, and a leader that
        // was cut off or stood still holds somebody for alive who died meanwhile.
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

/// A new leader waits for those who still look for it, whatever gossip says: some have a session and no gossip.
fn is_unreachable(liveness: NodeLiveness, settings: &LifeCycleSettings) -> bool {
    let flap_delay_ms = flap_delay_ms(liveness.flaps, settings);
    let is_down_in_gossip = matches!(
        liveness.gossip,
        GossipLiveness::Down | GossipLiveness::Withdrawn
    );
    let threshold_ms = match is_down_in_gossip && liveness.ever_seen {
        true => flap_delay_ms,
        false => flap_delay_ms.max(settings.silent_ms),
    };
    liveness.silent_ms >= threshold_ms
}

/// A sign of life begins the grace time anew. What came before this leader stands in the state.
fn is_silent_past_grace(liveness: NodeLiveness, settings: &LifeCycleSettings) -> bool {
    let threshold_ms = match liveness.ever_seen {
        true => settings.grace_ms,
        false => settings.grace_ms.min(settings.silent_ms),
    };
    liveness.silent_ms >= threshold_ms
}

/// Nobody hears of a removed node again, so what it may still do is said here.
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

/// Whether gossip reaches a node that has a session.
fn next_gossip_report(
    node: &NodeRecord,
    liveness: NodeLiveness,
    was_blocked: bool,
    settings: &LifeCycleSettings,
) -> Option<Command> {
    let blocked = match was_blocked {
        false => node.state == NodeState::Active && liveness.blocked_ms >= settings.blocked_ms,
        // A leader that has not seen it yet leaves the note as it is.
        true => {
            !(liveness.gossip.is_alive()
                || matches!(node.state, NodeState::Down | NodeState::Removed))
        }
    };
    (blocked != was_blocked).then_some(Command::ReportGossip {
        node_id: node.id,
        blocked,
    })
}

#[cfg(test)]
mod tests;
