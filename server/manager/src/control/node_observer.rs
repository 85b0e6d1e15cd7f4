//! Combines sessions and gossip into the liveness observations that drive the node life cycle.

use std::{
    collections::{BTreeMap, HashMap},
    time::Instant,
};

use krakend_domain::{
    ClusterState, FlapHistory, GossipLiveness, Millis, NodeId, NodeLiveness, NodeState,
};
use krakend_gossip::MemberState;

use super::ControlLoopContext;

/// A goodbye in gossip that predates this leader counts only after this much silence, because the node may have returned since.
const OLD_GOODBYE_GRACE_MS: u64 = 5_000;

/// A returning node becomes active before its session begins. For this long, gossip's view from before its return is ignored.
const RETURN_GRACE_MS: u64 = 2_000;
/// Maximum number of unreachable nodes that are probed in one round.
const MAX_PROBES_PER_ROUND: usize = 64;

/// Tracks the liveness history of each node during this leader's term.
pub struct NodeObserver {
    since: Instant,
    is_first_round: bool,
    histories: HashMap<NodeId, LivenessHistory>,
}

#[derive(Default)]
struct LivenessHistory {
    /// When the node registered, if that was after this leader's first round. It has no session yet at that moment.
    registered_at: Option<Instant>,
    /// When the node last showed a sign of life.
    last_alive: Option<Instant>,
    /// Since when the node has had a session without being alive in gossip.
    blocked_since: Option<Instant>,
    state: Option<NodeState>,
    /// When `state` began, in group time.
    since_ms: Option<Millis>,
    flaps: FlapHistory,
    /// Whether gossip still shows a goodbye that predates the node's last sign of life.
    outlived_goodbye: bool,
    /// When this leader first saw the node in the unreachable state.
    unreachable_since: Option<Instant>,
    /// When this leader last saw the node return to the active state.
    returned_at: Option<Instant>,
}

/// The current liveness signals of a node, from the state, its session and gossip.
#[derive(Clone, Copy)]
struct LivenessSignals {
    state: NodeState,
    since_ms: Millis,
    session: bool,
    gossip: GossipLiveness,
    /// Whether the goodbye in gossip announced a permanent departure.
    left_permanently: bool,
    /// When the latest gossip probe that the node acknowledged was sent.
    acked_probe_at: Option<Instant>,
}

impl NodeObserver {
    /// A new leader has no history, so it measures silence from its election.
    pub fn new(since: Instant) -> Self {
        Self {
            since,
            is_first_round: true,
            histories: HashMap::new(),
        }
    }

    /// Returns the current observation of every node, and probes those whose status is uncertain.
    pub fn observe(
        &mut self,
        control: &ControlLoopContext,
        state: &ClusterState,
    ) -> BTreeMap<NodeId, NodeLiveness> {
        let gossip: HashMap<_, _> = control
            .gossip
            .members()
            .into_iter()
            .map(|member| (NodeId(member.id), gossip_view(member.state)))
            .collect();
        let now = Instant::now();
        self.histories.retain(|id, _| state.node(*id).is_some());
        let mut observed = BTreeMap::new();
        let mut probes = 0;
        for node in state.nodes() {
            // Gossip may remember an earlier run of a node that no longer takes part.
            let gossip = if node.gossips() {
                gossip.get(&node.id).copied()
            } else {
                Some(GossipLiveness::Disabled)
            };
            let is_unreachable = node.state == NodeState::Unreachable;
            let signals = LivenessSignals {
                state: node.state,
                since_ms: node.state_since_ms,
                session: control.sessions.is_live(node.id),
                gossip: gossip.unwrap_or(GossipLiveness::Unknown),
                left_permanently: gossip == Some(GossipLiveness::Left)
                    && control.gossip.has_left_permanently(node.id.0),
                acked_probe_at: is_unreachable
                    .then(|| control.gossip.confirmed_alive_at(node.id.0))
                    .flatten(),
            };
            let history = self
                .histories
                .entry(node.id)
                .or_insert_with(|| LivenessHistory {
                    registered_at: (!self.is_first_round).then_some(now),
                    ..LivenessHistory::default()
                });
            let observation = history.observe(signals, now, self.since);
            if signals.needs_probe(&observation) && probes < MAX_PROBES_PER_ROUND {
                probes += 1;
                control.gossip.check_liveness(node.id.0);
            }
            if signals.is_missing() {
                control.gossip.check_liveness(node.id.0);
            }
            observed.insert(node.id, observation);
        }
        self.is_first_round = false;
        observed
    }
}

impl LivenessSignals {
    /// Whether gossip considers an unreachable node alive, which may be outdated. A suspect needs no extra probe, because the
    /// members that suspect it already probe it.
    fn needs_probe(&self, observation: &NodeLiveness) -> bool {
        self.state == NodeState::Unreachable
            && self.gossip == GossipLiveness::Alive
            && !self.session
            && !observation.responded
    }

    /// Whether the node vanished without a goodbye, as far as this manager knows. Other members may have received the goodbye
    /// while this manager was down or partitioned.
    fn is_missing(&self) -> bool {
        let silent = matches!(self.gossip, GossipLiveness::Unknown | GossipLiveness::Down);
        silent && !self.session && self.state != NodeState::Removed
    }
}

impl LivenessHistory {
    fn observe(&mut self, signals: LivenessSignals, now: Instant, since: Instant) -> NodeLiveness {
        let LivenessSignals {
            state,
            since_ms,
            session,
            mut gossip,
            left_permanently,
            acked_probe_at: probe_acked,
        } = signals;
        let ms = |from: Instant, to: Instant| to.saturating_duration_since(from).as_millis() as u64;
        if self.state.replace(state) == Some(NodeState::Active) && state == NodeState::Unreachable {
            self.flaps.record(ms(since, now));
        }
        self.unreachable_since = match state {
            NodeState::Unreachable => Some(self.unreachable_since.unwrap_or(now)),
            _ => None,
        };
        let probe_acked = self
            .unreachable_since
            .zip(probe_acked)
            .is_some_and(|(since, probed_at)| probed_at >= since);
        // For an unreachable node, gossip's alive status may be outdated. Only a newly acknowledged probe is a sign of life.
        let alive = match state {
            NodeState::Unreachable => probe_acked,
            _ => gossip.is_alive(),
        };
        if session || alive {
            self.last_alive = Some(now);
        }
        let goodbye = matches!(gossip, GossipLiveness::Left | GossipLiveness::Withdrawn);
        // A returning node's first session may end between two observations. The replicated state then shows that it returned.
        let previous_since_ms = self.since_ms.replace(since_ms);
        let returned =
            state == NodeState::Active && previous_since_ms.is_some_and(|it| it != since_ms);
        if returned {
            (self.returned_at, self.last_alive) = (Some(now), Some(now));
        }
        let has_just_returned = self
            .returned_at
            .is_some_and(|it| ms(it, now) < RETURN_GRACE_MS);
        if gossip == GossipLiveness::Down && has_just_returned {
            gossip = GossipLiveness::Unknown;
        }
        self.outlived_goodbye = goodbye && (session || returned || self.outlived_goodbye);
        // Between its first session and joining gossip, a node briefly has neither.
        if gossip == GossipLiveness::Withdrawn && self.outlived_goodbye {
            gossip = GossipLiveness::Unknown;
        }
        self.blocked_since = if session && !gossip.is_alive() && gossip != GossipLiveness::Disabled
        {
            Some(self.blocked_since.unwrap_or(now))
        } else {
            None
        };
        let silent_ms = ms(self.last_alive.or(self.registered_at).unwrap_or(since), now);
        let is_credible = self.last_alive.is_some() || silent_ms >= OLD_GOODBYE_GRACE_MS;
        NodeLiveness {
            has_session: session,
            gossip,
            silent_ms,
            ever_seen: self.last_alive.is_some(),
            left: gossip == GossipLiveness::Left && !self.outlived_goodbye && is_credible,
            left_permanently,
            responded: probe_acked,
            blocked_ms: self.blocked_since.map_or(0, |from| ms(from, now)),
            flaps: self.flaps.count(ms(since, now)),
        }
    }
}

fn gossip_view(state: MemberState) -> GossipLiveness {
    match state {
        MemberState::Alive => GossipLiveness::Alive,
        MemberState::Suspect => GossipLiveness::Suspect,
        MemberState::Down => GossipLiveness::Down,
        MemberState::Left => GossipLiveness::Left,
        MemberState::Withdrawn => GossipLiveness::Withdrawn,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    struct ObserverFixture {
        history: LivenessHistory,
        since: Instant,
        now: Instant,
        state: NodeState,
        since_ms: Millis,
        acked_probe_at: Option<Instant>,
    }

    impl ObserverFixture {
        fn new() -> Self {
            Self::with_state(NodeState::Active)
        }

        fn with_state(state: NodeState) -> Self {
            let now = Instant::now();
            Self {
                history: LivenessHistory::default(),
                since: now,
                now,
                state,
                since_ms: 0,
                acked_probe_at: None,
            }
        }

        fn observe_after(
            &mut self,
            ms: u64,
            session: bool,
            gossip: GossipLiveness,
        ) -> NodeLiveness {
            self.now += Duration::from_millis(ms);
            let signals = LivenessSignals {
                state: self.state,
                since_ms: self.since_ms,
                session,
                gossip,
                left_permanently: false,
                acked_probe_at: self.acked_probe_at,
            };
            self.history.observe(signals, self.now, self.since)
        }

        /// Simulates a probe that is sent now and acknowledged later.
        fn ack_probe(&mut self) {
            self.acked_probe_at = Some(self.now);
        }
    }

    #[test]
    fn a_new_nodes_silence_counts_from_its_registration() {
        let mut fixture = ObserverFixture::new();
        fixture.now += Duration::from_secs(60);
        fixture.history.registered_at = Some(fixture.now);
        let liveness = fixture.observe_after(100, false, GossipLiveness::Unknown);
        assert_eq!(liveness.silent_ms, 100);
    }

    #[test]
    fn a_node_that_vanished_is_queried_until_it_is_removed() {
        let gone = LivenessSignals {
            state: NodeState::Active,
            since_ms: 0,
            session: false,
            gossip: GossipLiveness::Unknown,
            left_permanently: false,
            acked_probe_at: None,
        };
        for state in [NodeState::Active, NodeState::Unreachable, NodeState::Down] {
            assert!(LivenessSignals { state, ..gone }.is_missing(), "{state:?}");
        }
        let known = [
            LivenessSignals {
                state: NodeState::Removed,
                ..gone
            },
            LivenessSignals {
                session: true,
                ..gone
            },
            LivenessSignals {
                gossip: GossipLiveness::Left,
                ..gone
            },
            LivenessSignals {
                gossip: GossipLiveness::Alive,
                ..gone
            },
        ];
        assert!(known.iter().all(|signals| !signals.is_missing()));
    }

    #[test]
    fn a_new_leader_does_not_take_its_old_gossip_for_a_sign_of_life() {
        let mut fixture = ObserverFixture::with_state(NodeState::Unreachable);
        fixture.ack_probe();
        let stale = fixture.observe_after(10, false, GossipLiveness::Alive);
        assert!(!stale.responded && !stale.ever_seen, "asked before it led");
        let stale = fixture.observe_after(9_990, false, GossipLiveness::Alive);
        assert_eq!(stale.silent_ms, 10_000);
        fixture.ack_probe();
        assert!(
            fixture
                .observe_after(100, false, GossipLiveness::Alive)
                .responded
        );
    }

    #[test]
    fn a_probe_acked_before_the_node_became_unreachable_does_not_count() {
        let mut fixture = ObserverFixture::with_state(NodeState::Unreachable);
        fixture.observe_after(10, false, GossipLiveness::Down);
        fixture.ack_probe();
        assert!(
            fixture
                .observe_after(10, false, GossipLiveness::Alive)
                .responded
        );
        fixture.state = NodeState::Active;
        assert!(
            !fixture
                .observe_after(10, false, GossipLiveness::Alive)
                .responded
        );
        fixture.state = NodeState::Unreachable;
        assert!(
            !fixture
                .observe_after(10, false, GossipLiveness::Suspect)
                .responded
        );
    }

    #[test]
    fn a_node_that_returns_has_time_to_begin_its_session() {
        let mut fixture = ObserverFixture::with_state(NodeState::Down);
        fixture.observe_after(60_000, false, GossipLiveness::Down);
        (fixture.state, fixture.since_ms) = (NodeState::Active, 1);
        let returned = fixture.observe_after(10, false, GossipLiveness::Down);
        assert_eq!(
            (returned.gossip, returned.silent_ms),
            (GossipLiveness::Unknown, 0)
        );
        let silent = fixture.observe_after(RETURN_GRACE_MS, false, GossipLiveness::Down);
        assert_eq!(silent.gossip, GossipLiveness::Down);
    }

    #[test]
    fn a_withdrawal_that_the_node_outlived_is_reported_as_silence() {
        let mut fixture = ObserverFixture::new();
        fixture.observe_after(10, false, GossipLiveness::Alive);
        let gone = fixture.observe_after(10, false, GossipLiveness::Withdrawn);
        assert_eq!(gone.gossip, GossipLiveness::Withdrawn);
        fixture.observe_after(10, true, GossipLiveness::Withdrawn);
        let silent = fixture.observe_after(10, false, GossipLiveness::Withdrawn);
        assert_eq!(silent.gossip, GossipLiveness::Unknown);
    }

    #[test]
    fn a_goodbye_counts_at_once_if_this_leader_saw_the_node_alive() {
        let mut fixture = ObserverFixture::new();
        assert!(
            fixture
                .observe_after(10, false, GossipLiveness::Alive)
                .ever_seen
        );
        assert!(fixture.observe_after(10, false, GossipLiveness::Left).left);
    }

    #[test]
    fn a_goodbye_from_before_this_leader_waits_for_the_session() {
        let mut fixture = ObserverFixture::new();
        assert!(
            !fixture
                .observe_after(4_999, false, GossipLiveness::Left)
                .left
        );
        assert!(fixture.observe_after(1, false, GossipLiveness::Left).left);
    }

    #[test]
    fn a_goodbye_that_the_node_outlived_never_counts_again() {
        let mut fixture = ObserverFixture::new();
        assert!(!fixture.observe_after(10, true, GossipLiveness::Left).left);
        let silent = fixture.observe_after(60_000, false, GossipLiveness::Left);
        assert!(
            !silent.left,
            "its UDP is blocked, and now its session is gone"
        );
        assert_eq!(silent.silent_ms, 60_000);
        fixture.observe_after(10, false, GossipLiveness::Alive);
        assert!(
            fixture.observe_after(10, false, GossipLiveness::Left).left,
            "a new one does"
        );
    }

    #[test]
    fn a_goodbye_does_not_count_if_the_node_returned_between_two_observations() {
        let mut fixture = ObserverFixture::new();
        fixture.observe_after(10, false, GossipLiveness::Alive);
        assert!(fixture.observe_after(10, false, GossipLiveness::Left).left);
        (fixture.state, fixture.since_ms) = (NodeState::Removed, 1);
        fixture.observe_after(250, false, GossipLiveness::Left);
        // The node has received its lease but has not joined gossip yet.
        (fixture.state, fixture.since_ms) = (NodeState::Active, 2);
        assert!(!fixture.observe_after(250, false, GossipLiveness::Left).left);
        assert!(!fixture.observe_after(250, false, GossipLiveness::Left).left);
        fixture.observe_after(250, true, GossipLiveness::Alive);
        assert!(fixture.observe_after(250, false, GossipLiveness::Left).left);
    }

    #[test]
    fn blocked_gossip_is_timed_while_the_session_lasts() {
        let mut fixture = ObserverFixture::new();
        assert_eq!(
            fixture
                .observe_after(0, true, GossipLiveness::Down)
                .blocked_ms,
            0
        );
        assert_eq!(
            fixture
                .observe_after(700, true, GossipLiveness::Unknown)
                .blocked_ms,
            700
        );
        assert_eq!(
            fixture
                .observe_after(1, false, GossipLiveness::Down)
                .blocked_ms,
            0
        );
        assert_eq!(
            fixture
                .observe_after(1, true, GossipLiveness::Alive)
                .blocked_ms,
            0
        );
    }
}
