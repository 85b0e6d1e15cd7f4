//! Table-driven tests of single life-cycle transitions. [`simulation`] tests random sequences of them.

mod contact_loss;
mod liveness;
mod reaping;
mod simulation;

use uuid::Uuid;

use super::*;
use crate::{
    CommandError, EventKind, FleetName, GatewayKind, LicenseClaims, LicenseRecord, LogEntry,
    NodeRegistration, SeatStatus,
};

const START: u64 = 1_800_000_000_000;
const MAX_NODES: u32 = 10;

fn id(number: u128) -> NodeId {
    NodeId(Uuid::from_u128(number))
}

fn settings() -> NodeLifeCycleTimeouts {
    NodeLifeCycleTimeouts::default()
}

/// A cluster state with a licence for [`MAX_NODES`] nodes.
struct TestCluster {
    state: ClusterState,
    index: u64,
    now: u64,
}

impl TestCluster {
    fn bootstrapped() -> Self {
        let mut group = Self {
            state: ClusterState::default(),
            index: 0,
            now: START,
        };
        group.apply(Command::test_bootstrap()).expect("begun");
        group
            .apply(Command::RaiseFeatureLevel {
                level: crate::FEATURE_LEVEL,
                by: "test".into(),
            })
            .expect("raised");
        group.install_license(MAX_NODES);
        group
    }

    fn install_license(&mut self, max_nodes: u32) {
        let record = LicenseRecord {
            claims: LicenseClaims {
                subscriber: "Acme".into(),
                level: "business".into(),
                max_nodes,
                features: vec![],
                not_before_ms: 0,
                expires_ms: START * 2,
                grace_days: None,
            },
            token: "t".into(),
            installed_by: "admin".into(),
            installed_ms: 0,
        };
        self.apply(Command::InstallLicense(record))
            .expect("installed");
    }

    fn apply(&mut self, command: Command) -> Result<crate::CommandOutput, CommandError> {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now,
            command,
        };
        self.state.apply(self.index, &entry).result
    }

    fn join(&mut self, number: u128) -> Result<crate::CommandOutput, CommandError> {
        self.apply(Command::RegisterNode(NodeRegistration {
            node_id: id(number),
            store_id: Uuid::from_u128(1),
            fleet: FleetName::default_fleet(),
            name: format!("gw-{number}"),
            gateway_address: String::new(),
            gossip_address: String::new(),
            gateway: GatewayKind::Embedded,
            gateway_version: String::new(),
            version: String::new(),
            lease_until_ms: 0,
        }))
    }

    fn node(&self, number: u128) -> &NodeRecord {
        self.state.node(id(number)).expect("a node")
    }

    fn plan_for(&self, number: u128, liveness: NodeLiveness) -> Vec<Command> {
        let observed = [(id(number), liveness)].into();
        plan_life_cycle(&self.state, &observed, self.now, &settings())
    }
}

fn target_state(steps: &[Command]) -> Option<NodeState> {
    match steps {
        [] => None,
        [
            Command::SetNodeState {
                to: target_state, ..
            },
        ] => Some(*target_state),
        [Command::ReturnLease { .. }] => Some(NodeState::Removed),
        other => panic!("one step at most: {other:?}"),
    }
}

const DEAD: NodeLiveness = NodeLiveness {
    has_session: false,
    gossip: GossipLiveness::Down,
    silent_ms: 100_000,
    ever_seen: true,
    left: false,
    left_permanently: false,
    responded: false,
    blocked_ms: 0,
    flaps: 0,
};

const ALIVE: NodeLiveness = NodeLiveness {
    has_session: true,
    gossip: GossipLiveness::Alive,
    silent_ms: 0,
    ..DEAD
};

#[test]
fn the_next_transition_follows_from_state_and_liveness() {
    use GossipLiveness::{Alive, Down, Left, Suspect, Unknown};
    use NodeState::{Active, Removed, Unreachable};
    let never_seen = NodeLiveness {
        ever_seen: false,
        ..DEAD
    };
    let table: [(&str, NodeLiveness, Option<NodeState>); 14] = [
        ("both signs", ALIVE, None),
        (
            "gossip alone",
            NodeLiveness {
                has_session: false,
                ..ALIVE
            },
            None,
        ),
        (
            "suspected",
            NodeLiveness {
                has_session: false,
                gossip: Suspect,
                ..ALIVE
            },
            None,
        ),
        (
            "a session alone",
            NodeLiveness {
                gossip: Down,
                ..ALIVE
            },
            None,
        ),
        (
            "a session, never in gossip",
            NodeLiveness {
                gossip: Unknown,
                ..ALIVE
            },
            None,
        ),
        (
            "dead for both",
            NodeLiveness {
                silent_ms: 0,
                ..DEAD
            },
            Some(Unreachable),
        ),
        (
            "unknown to gossip and just silent",
            NodeLiveness {
                gossip: Unknown,
                silent_ms: 9_999,
                ..DEAD
            },
            None,
        ),
        (
            "unknown to gossip and long silent",
            NodeLiveness {
                gossip: Unknown,
                silent_ms: 10_000,
                ..DEAD
            },
            Some(Unreachable),
        ),
        (
            "a new leader waits for the session",
            NodeLiveness {
                silent_ms: 9_999,
                ..never_seen
            },
            None,
        ),
        (
            "but not for ever",
            NodeLiveness {
                silent_ms: 10_000,
                ..never_seen
            },
            Some(Unreachable),
        ),
        (
            "a goodbye",
            NodeLiveness {
                gossip: Left,
                left: true,
                ..DEAD
            },
            Some(Removed),
        ),
        (
            "a goodbye, and a newer session",
            NodeLiveness {
                gossip: Left,
                left: true,
                ..ALIVE
            },
            None,
        ),
        (
            "a goodbye of its earlier life",
            NodeLiveness {
                gossip: Left,
                left: false,
                silent_ms: 0,
                ..DEAD
            },
            None,
        ),
        (
            "a goodbye, and alive again",
            NodeLiveness {
                gossip: Alive,
                has_session: false,
                left: true,
                ..DEAD
            },
            None,
        ),
    ];
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    assert_eq!(group.node(1).state, Active);
    for (name, liveness, expected) in table {
        assert_eq!(
            target_state(&group.plan_for(1, liveness)),
            expected,
            "{name}"
        );
    }
}

#[test]
fn grace_and_reap_run_from_the_last_sign_of_life() {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    for step in group.plan_for(1, DEAD) {
        group.apply(step).expect("unreachable");
    }
    group.now += 60_000;
    let recent = NodeLiveness {
        silent_ms: 59_999,
        ..DEAD
    };
    assert_eq!(
        target_state(&group.plan_for(1, recent)),
        None,
        "it spoke meanwhile"
    );
    assert_eq!(
        target_state(&group.plan_for(1, DEAD)),
        Some(NodeState::Down)
    );
    let new_leader = NodeLiveness {
        ever_seen: false,
        silent_ms: 9_999,
        ..DEAD
    };
    assert_eq!(
        target_state(&group.plan_for(1, new_leader)),
        None,
        "it may be on its way"
    );
    let settled = NodeLiveness {
        silent_ms: 10_000,
        ..new_leader
    };
    assert_eq!(
        target_state(&group.plan_for(1, settled)),
        Some(NodeState::Down)
    );
    for step in group.plan_for(1, DEAD) {
        group.apply(step).expect("down");
    }
    assert_eq!(group.node(1).seat, SeatStatus::Free);
    // Gossip alone does not give a down node its seat back. The node must register again.
    assert_eq!(
        target_state(&group.plan_for(
            1,
            NodeLiveness {
                has_session: false,
                ..ALIVE
            }
        )),
        None
    );
    group.now += 259_200_000 - 1;
    assert_eq!(target_state(&group.plan_for(1, DEAD)), None);
    group.now += 1;
    assert_eq!(
        target_state(&group.plan_for(1, DEAD)),
        Some(NodeState::Removed)
    );
}

#[test]
fn a_delayed_leave_does_not_remove_a_node_that_has_returned() {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    let left = NodeLiveness {
        gossip: GossipLiveness::Left,
        left: true,
        ..DEAD
    };
    let planned = group.plan_for(1, left);
    group.now += 10;
    for step in group.plan_for(1, DEAD) {
        group.apply(step).expect("unreachable");
    }
    group.now += 10;
    group.join(1).expect("back");
    for step in planned {
        let result = group.apply(step);
        assert_eq!(result, Err(CommandError::LeaseReplaced(id(1))));
    }
    assert_eq!(group.node(1).state, NodeState::Active);
}

#[test]
fn blocked_gossip_is_reported_once_and_later_cleared() {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    let blocked = |blocked_ms| NodeLiveness {
        gossip: GossipLiveness::Down,
        blocked_ms,
        ..ALIVE
    };
    assert!(group.plan_for(1, blocked(29_999)).is_empty());
    let steps = group.plan_for(1, blocked(30_000));
    assert!(matches!(
        steps[..],
        [Command::ReportGossip { blocked: true, .. }]
    ));
    for step in steps {
        group.apply(step).expect("noted");
    }
    assert_eq!(
        group.node(1).state,
        NodeState::Active,
        "it is no step of its life"
    );
    assert!(group.plan_for(1, blocked(60_000)).is_empty(), "told once");
    assert!(
        group.plan_for(1, blocked(0)).is_empty(),
        "nor taken back by a new leader"
    );
    for step in group.plan_for(1, ALIVE) {
        group.apply(step).expect("taken back");
    }
    assert!(group.state.gossip_blockage(id(1)).is_none());
    let kinds = group.state.events().map(|event| event.kind);
    let kinds: Vec<_> = kinds.take(2).collect();
    assert_eq!(kinds, [EventKind::GossipOpen, EventKind::GossipBlocked]);
}

#[test]
fn the_flap_delay_grows_up_to_half_the_grace_period() {
    let delays: Vec<_> = (0..12)
        .map(|flaps| flap_delay_ms(flaps, &settings()))
        .collect();
    let expected = [0, 0, 0, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000];
    assert_eq!(delays[..9], expected);
    assert_eq!(flap_delay_ms(u32::MAX, &settings()), 30_000);
    let mut history = FlapHistory::default();
    for at in 0..100 {
        history.record(at);
    }
    assert_eq!(history.count(100), 32);
    assert_eq!(history.count(700_000), 0);
}

/// Simulates a flapping link for one hour of log time. Returns the number of state changes and the cluster.
fn simulate_flapping(on_ms: u64, off_ms: u64) -> (usize, TestCluster) {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    let mut flaps = FlapHistory::default();
    let (mut writes, mut silent_ms) = (0, 0);
    let start_ms = group.now;
    while group.now - start_ms < 3_600_000 {
        group.now += 250;
        let cycle_offset_ms = (group.now - start_ms) % (on_ms + off_ms);
        let alive = cycle_offset_ms < on_ms;
        silent_ms = if alive { 0 } else { silent_ms + 250 };
        let liveness = NodeLiveness {
            has_session: alive,
            gossip: if alive {
                GossipLiveness::Alive
            } else {
                GossipLiveness::Down
            },
            silent_ms,
            flaps: flaps.count(group.now),
            ..DEAD
        };
        for step in group.plan_for(1, liveness) {
            if target_state(std::slice::from_ref(&step)) == Some(NodeState::Unreachable) {
                flaps.record(group.now);
            }
            group.apply(step).expect("a legal step");
            writes += 1;
        }
    }
    (writes, group)
}

#[test]
fn a_flapping_link_does_not_write_at_each_flap() {
    // With 360 outages of 5 s, four cycles are recorded per ten minutes. For the rest of the time the node stays active.
    let (writes, group) = simulate_flapping(5_000, 5_000);
    assert!((2..=70).contains(&writes), "{writes} writes");
    assert_eq!(group.node(1).state, NodeState::Active);
    // Outages longer than the flap delay are still recorded, at a rate that the delay limits.
    let (writes, _) = simulate_flapping(1_000, 40_000);
    assert!((100..=180).contains(&writes), "{writes} writes");
    let (writes, _) = simulate_flapping(60_000, 0);
    assert_eq!(writes, 0);
}
