use std::{
    collections::{BTreeMap, HashMap},
    time::Instant,
};

use krakend_domain::{
    ClusterState, FlapHistory, GossipLiveness, Millis, NodeId, NodeLiveness, NodeState,
};
use krakend_gossip::MemberState;

use super::Control;

/// A goodbye in gossip that is older than this leader counts after so much silence: the node may have come back since.
const OLD_GOODBYE_MS: u64 = 5_000;

/// Unreachable nodes that are asked at most, at each look.
const ASKED_AT_ONCE: usize = 64;

/// Remembers what this leader has seen of each node.
pub struct Observer {
    since: Instant,
    seen: HashMap<NodeId, Seen>,
}

#[derive(Default)]
struct Seen {
    /// The last sign of life.
    alive: Option<Instant>,
    /// Since when it has a session that gossip knows nothing of.
    blocked: Option<Instant>,
    state: Option<NodeState>,
    /// When that state began, by the group's time.
    since_ms: Option<Millis>,
    flaps: FlapHistory,
    /// A goodbye stands in gossip that was there before its last sign of life.
    outlived_goodbye: bool,
    /// When this leader first saw that it is unreachable.
    unreachable: Option<Instant>,
}

/// What there is to be seen of a node now.
#[derive(Clone, Copy)]
struct Look {
    state: NodeState,
    since_ms: Millis,
    session: bool,
    gossip: GossipLiveness,
    /// What gossip calls a goodbye was one for good.
    left_for_good: bool,
    /// When the newest question was asked in gossip that it has answered.
    answered: Option<Instant>,
}

impl Observer {
    /// A new leader has seen nothing: silence counts from its election.
    pub fn new(since: Instant) -> Self {
        Self {
            since,
            seen: HashMap::new(),
        }
    }

    /// What gossip and sessions say now.
    pub fn observe(
        &mut self,
        control: &Control,
        state: &ClusterState,
    ) -> BTreeMap<NodeId, NodeLiveness> {
        let gossip: HashMap<_, _> = control
            .gossip
            .members()
            .into_iter()
            .map(|member| (NodeId(member.id), view(member.state)))
            .collect();
        let now = Instant::now();
        self.seen.retain(|id, _| state.node(*id).is_some());
        let mut observed = BTreeMap::new();
        let mut asked = 0;
        for node in state.nodes() {
            let gossip = gossip.get(&node.id).copied();
            let unreachable = node.state == NodeState::Unreachable;
            let look = Look {
                state: node.state,
                since_ms: node.state_since_ms,
                session: control.sessions.is_live(node.id),
                gossip: gossip.unwrap_or(GossipLiveness::Unknown),
                left_for_good: gossip == Some(GossipLiveness::Left)
                    && control.gossip.has_left_permanently(node.id.0),
                answered: unreachable
                    .then(|| control.gossip.confirmed_alive_at(node.id.0))
                    .flatten(),
            };
            let seen = self.seen.entry(node.id).or_default();
            let observation = seen.observe(look, (now, self.since));
            if look.is_doubtful(&observation) && asked < ASKED_AT_ONCE {
                asked += 1;
                control.gossip.check_liveness(node.id.0);
            }
            if look.is_missed() {
                control.gossip.check_liveness(node.id.0);
            }
            observed.insert(node.id, observation);
        }
        observed
    }
}

impl Look {
    /// Gossip holds it for alive, perhaps since before it became unreachable. A suspect is asked by those who suspect it.
    fn is_doubtful(&self, observation: &NodeLiveness) -> bool {
        self.state == NodeState::Unreachable
            && self.gossip == GossipLiveness::Alive
            && !self.session
            && !observation.responded
    }

    /// It is gone without a word, as far as this manager knows. Others may have heard its goodbye while this one did not run, or
    /// was cut off.
    fn is_missed(&self) -> bool {
        let silent = matches!(self.gossip, GossipLiveness::Unknown | GossipLiveness::Down);
        silent && !self.session && self.state != NodeState::Removed
    }
}

impl Seen {
    fn observe(&mut self, look: Look, (now, since): (Instant, Instant)) -> NodeLiveness {
        let Look {
            state,
            since_ms,
            session,
            mut gossip,
            left_for_good,
            answered,
        } = look;
        let ms = |from: Instant, to: Instant| to.saturating_duration_since(from).as_millis() as u64;
        if self.state.replace(state) == Some(NodeState::Active) && state == NodeState::Unreachable {
            self.flaps.record(ms(since, now));
        }
        self.unreachable = match state {
            NodeState::Unreachable => Some(self.unreachable.unwrap_or(now)),
            _ => None,
        };
        let answered = self
            .unreachable
            .zip(answered)
            .is_some_and(|(since, asked)| asked >= since);
        // The belief that kept it active before is no sign of life after that.
        let alive = match state {
            NodeState::Unreachable => answered,
            _ => gossip.is_alive(),
        };
        if session || alive {
            self.alive = Some(now);
        }
        let goodbye = matches!(gossip, GossipLiveness::Left | GossipLiveness::Withdrawn);
        // Its first session may be over before anybody looks: then the state tells that it has come back.
        let before_ms = self.since_ms.replace(since_ms);
        let returned = state == NodeState::Active && before_ms.is_some_and(|it| it != since_ms);
        self.outlived_goodbye = goodbye && (session || returned || self.outlived_goodbye);
        // Between its first session and its place in gossip it has neither for a moment.
        if gossip == GossipLiveness::Withdrawn && self.outlived_goodbye {
            gossip = GossipLiveness::Unknown;
        }
        self.blocked = match session && !gossip.is_alive() {
            true => Some(self.blocked.unwrap_or(now)),
            false => None,
        };
        let silent_ms = ms(self.alive.unwrap_or(since), now);
        let news = self.alive.is_some() || silent_ms >= OLD_GOODBYE_MS;
        NodeLiveness {
            has_session: session,
            gossip,
            silent_ms,
            ever_seen: self.alive.is_some(),
            left: gossip == GossipLiveness::Left && !self.outlived_goodbye && news,
            left_permanently: left_for_good,
            responded: answered,
            blocked_ms: self.blocked.map_or(0, |from| ms(from, now)),
            flaps: self.flaps.count(ms(since, now)),
        }
    }
}

fn view(state: MemberState) -> GossipLiveness {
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

    struct Watch {
        seen: Seen,
        since: Instant,
        now: Instant,
        state: NodeState,
        since_ms: Millis,
        answered: Option<Instant>,
    }

    impl Watch {
        fn new() -> Self {
            Self::of(NodeState::Active)
        }

        fn of(state: NodeState) -> Self {
            let now = Instant::now();
            Self {
                seen: Seen::default(),
                since: now,
                now,
                state,
                since_ms: 0,
                answered: None,
            }
        }

        fn after(&mut self, ms: u64, session: bool, gossip: GossipLiveness) -> NodeLiveness {
            self.now += Duration::from_millis(ms);
            let look = Look {
                state: self.state,
                since_ms: self.since_ms,
                session,
                gossip,
                left_for_good: false,
                answered: self.answered,
            };
            self.seen.observe(look, (self.now, self.since))
        }

        /// Asked now, and answered at some time after that.
        fn answers(&mut self) {
            self.answered = Some(self.now);
        }
    }

    #[test]
    fn who_is_gone_without_a_word_is_asked_for_until_it_is_removed() {
        let gone = Look {
            state: NodeState::Active,
            since_ms: 0,
            session: false,
            gossip: GossipLiveness::Unknown,
            left_for_good: false,
            answered: None,
        };
        for state in [NodeState::Active, NodeState::Unreachable, NodeState::Down] {
            assert!(Look { state, ..gone }.is_missed(), "{state:?}");
        }
        let known = [
            Look {
                state: NodeState::Removed,
                ..gone
            },
            Look {
                session: true,
                ..gone
            },
            Look {
                gossip: GossipLiveness::Left,
                ..gone
            },
            Look {
                gossip: GossipLiveness::Alive,
                ..gone
            },
        ];
        assert!(known.iter().all(|look| !look.is_missed()));
    }

    #[test]
    fn a_new_leader_does_not_take_its_old_gossip_for_a_sign_of_life() {
        let mut watch = Watch::of(NodeState::Unreachable);
        watch.answers();
        let stale = watch.after(10, false, GossipLiveness::Alive);
        assert!(!stale.responded && !stale.ever_seen, "asked before it led");
        let stale = watch.after(9_990, false, GossipLiveness::Alive);
        assert_eq!(stale.silent_ms, 10_000);
        watch.answers();
        assert!(watch.after(100, false, GossipLiveness::Alive).responded);
    }

    #[test]
    fn what_was_answered_before_it_became_unreachable_counts_no_more() {
        let mut watch = Watch::of(NodeState::Unreachable);
        watch.after(10, false, GossipLiveness::Down);
        watch.answers();
        assert!(watch.after(10, false, GossipLiveness::Alive).responded);
        watch.state = NodeState::Active;
        assert!(!watch.after(10, false, GossipLiveness::Alive).responded);
        watch.state = NodeState::Unreachable;
        assert!(!watch.after(10, false, GossipLiveness::Suspect).responded);
    }

    #[test]
    fn a_withdrawal_that_the_node_outlived_is_told_as_silence() {
        let mut watch = Watch::new();
        watch.after(10, false, GossipLiveness::Alive);
        let gone = watch.after(10, false, GossipLiveness::Withdrawn);
        assert_eq!(gone.gossip, GossipLiveness::Withdrawn);
        watch.after(10, true, GossipLiveness::Withdrawn);
        let silent = watch.after(10, false, GossipLiveness::Withdrawn);
        assert_eq!(silent.gossip, GossipLiveness::Unknown);
    }

    #[test]
    fn a_goodbye_counts_at_once_for_who_saw_it_alive() {
        let mut watch = Watch::new();
        assert!(watch.after(10, false, GossipLiveness::Alive).ever_seen);
        assert!(watch.after(10, false, GossipLiveness::Left).left);
    }

    #[test]
    fn a_goodbye_from_before_this_leader_waits_for_the_session() {
        let mut watch = Watch::new();
        assert!(!watch.after(4_999, false, GossipLiveness::Left).left);
        assert!(watch.after(1, false, GossipLiveness::Left).left);
    }

    #[test]
    fn a_goodbye_that_the_node_outlived_never_counts_again() {
        let mut watch = Watch::new();
        assert!(!watch.after(10, true, GossipLiveness::Left).left);
        let silent = watch.after(60_000, false, GossipLiveness::Left);
        assert!(
            !silent.left,
            "its UDP is blocked, and now its session is gone"
        );
        assert_eq!(silent.silent_ms, 60_000);
        watch.after(10, false, GossipLiveness::Alive);
        assert!(
            watch.after(10, false, GossipLiveness::Left).left,
            "a new one does"
        );
    }

    #[test]
    fn a_goodbye_does_not_count_for_who_came_back_between_two_looks() {
        let mut watch = Watch::new();
        watch.after(10, false, GossipLiveness::Alive);
        assert!(watch.after(10, false, GossipLiveness::Left).left);
        (watch.state, watch.since_ms) = (NodeState::Removed, 1);
        watch.after(250, false, GossipLiveness::Left);
        // It has got its lease, and is on its way into gossip.
        (watch.state, watch.since_ms) = (NodeState::Active, 2);
        assert!(!watch.after(250, false, GossipLiveness::Left).left);
        assert!(!watch.after(250, false, GossipLiveness::Left).left);
        watch.after(250, true, GossipLiveness::Alive);
        assert!(watch.after(250, false, GossipLiveness::Left).left);
    }

    #[test]
    fn blocked_gossip_is_timed_while_the_session_lasts() {
        let mut watch = Watch::new();
        assert_eq!(watch.after(0, true, GossipLiveness::Down).blocked_ms, 0);
        assert_eq!(
            watch.after(700, true, GossipLiveness::Unknown).blocked_ms,
            700
        );
        assert_eq!(watch.after(1, false, GossipLiveness::Down).blocked_ms, 0);
        assert_eq!(watch.after(1, true, GossipLiveness::Alive).blocked_ms, 0);
    }
}
