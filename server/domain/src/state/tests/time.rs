//! Tests that a leader with a wrong clock cannot expire licences or remove nodes.

use super::*;
use crate::{
    EventKind, GossipLiveness, MAX_JUMP_MS, NodeLifeCycleTimeouts, NodeLiveness, plan_life_cycle,
};

const YEAR: u64 = 365 * 86_400_000;

fn operator() -> String {
    "admin".into()
}

fn set_state(group: &mut TestCluster, number: u128, from: NodeState, to: NodeState) {
    let from_since_ms = group.state.node(id(number)).expect("a node").state_since_ms;
    group.apply_ok(Command::SetNodeState {
        node_id: id(number),
        from,
        from_since_ms,
        to,
        reason: "test".into(),
    });
}

/// A cluster with a 30-day licence, one active node and one node that is down.
fn setup() -> TestCluster {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(install_license(10, START + 30 * 86_400_000));
    group.join(1).expect("a seat");
    group.join(2).expect("a seat");
    set_state(&mut group, 2, NodeState::Active, NodeState::Unreachable);
    set_state(&mut group, 2, NodeState::Unreachable, NodeState::Down);
    group.apply_ok(Command::LeaderElected {
        manager_id: Uuid::from_u128(9),
        term: 3,
    });
    group
}

fn plan(group: &TestCluster) -> Vec<Command> {
    let silent = NodeLiveness {
        has_session: false,
        gossip: GossipLiveness::Down,
        silent_ms: 100_000,
        ever_seen: true,
        ..NodeLiveness::default()
    };
    let mut observed: std::collections::BTreeMap<_, _> =
        group.state.nodes().map(|node| (node.id, silent)).collect();
    // Node 1 is observed as alive for as long as its recorded state is active.
    if group.state_of(1) == NodeState::Active {
        let alive = NodeLiveness {
            has_session: true,
            gossip: GossipLiveness::Alive,
            ..NodeLiveness::default()
        };
        observed.insert(id(1), alive);
    }
    let now = group.state.time_at(group.now);
    plan_life_cycle(
        &group.state,
        &observed,
        now,
        &NodeLifeCycleTimeouts::default(),
    )
}

#[test]
fn a_leader_a_year_ahead_expires_nothing_reaps_nothing_and_is_named() {
    let mut group = setup();
    let before = group.state.license_status(group.now);
    group.now += YEAR;
    assert!(plan(&group).is_empty(), "not even before its first entry");
    group.apply_ok(Command::Tick);
    let hold = group.state.clock_hold().expect("held").clone();
    assert_eq!((hold.from_ms, hold.to_ms), (START, START + YEAR));
    assert_eq!(hold.by, Some(Uuid::from_u128(9)));
    let last_event = group.state.events().next().expect("an event");
    assert_eq!(last_event.kind, EventKind::ClockHeld);
    assert_eq!(last_event.subject_id, hold.by);
    assert_eq!(group.state.license_status(group.now), before);
    // No node is reaped during the clock hold, even after three more days.
    group.now += 3 * 86_400_000;
    group.apply_ok(Command::Tick);
    assert!(plan(&group).is_empty());
    let reap = group.apply(Command::SetNodeState {
        node_id: id(2),
        from: NodeState::Down,
        from_since_ms: START,
        to: NodeState::Removed,
        reason: "test".into(),
    });
    assert_eq!(reap, Err(CommandError::ClockHeld));
}

#[test]
fn during_a_clock_hold_other_transitions_continue_at_the_normal_rate() {
    let mut group = setup();
    group.now += YEAR;
    group.apply_ok(Command::Tick);
    set_state(&mut group, 1, NodeState::Active, NodeState::Unreachable);
    assert!(plan(&group).is_empty(), "grace has not passed");
    group.now += 60_000;
    group.apply_ok(Command::Tick);
    assert_eq!(group.state.meta().time_ms, START + 60_000);
    assert_eq!(plan(&group).len(), 1, "it has now");
}

#[test]
fn a_leader_a_year_behind_lets_no_time_pass() {
    let mut group = setup();
    group.now -= YEAR;
    group.apply_ok(Command::Tick);
    assert_eq!(group.state.meta().time_ms, START);
    assert!(group.state.clock_hold().is_none());
    assert!(plan(&group).is_empty());
}

#[test]
fn a_confirmed_jump_becomes_the_time_and_what_happened_meanwhile_stays_recent() {
    let mut group = setup();
    group.now += YEAR;
    group.apply_ok(Command::Tick);
    set_state(&mut group, 1, NodeState::Active, NodeState::Unreachable);
    group.now += 1_000;
    let output = group.apply_ok(Command::ConfirmClock { by: operator() });
    let to_ms = START + YEAR + 1_000;
    let from_ms = START + 1_000;
    assert_eq!(output, CommandOutput::ClockSet { from_ms, to_ms });
    assert!(group.state.clock_hold().is_none());
    let node = group.state.node(id(1)).expect("a node");
    assert_eq!(node.state_since_ms, START + YEAR);
    let status = group.state.license_status(group.state.meta().time_ms);
    assert_eq!(status.state, LicenseState::Free, "the year counts now");
    let repeated = group.apply_ok(Command::ConfirmClock { by: operator() });
    assert_eq!(repeated, CommandOutput::Unchanged);
}

#[test]
fn a_reset_lowers_the_time_and_nothing_waits_in_the_future() {
    let mut group = setup();
    group.now += YEAR;
    group.apply_ok(Command::ConfirmClock { by: operator() });
    assert_eq!(group.state.meta().time_ms, START, "there was no jump yet");
    group.apply_ok(Command::Tick);
    group.apply_ok(Command::ConfirmClock { by: operator() });
    group.apply_ok(Command::Idempotent {
        key: "k".into(),
        request: Digest([1; 32]),
        command: Box::new(Command::Tick),
    });
    set_state(&mut group, 1, NodeState::Active, NodeState::Unreachable);
    group.now = START + 5_000;
    group.apply_ok(Command::Tick);
    assert_eq!(group.state.meta().time_ms, START + YEAR, "not by itself");
    group.apply_ok(Command::ResetClock { by: operator() });
    assert_eq!(group.state.meta().time_ms, START + 5_000);
    let node = group.state.node(id(1)).expect("a node");
    assert_eq!(node.state_since_ms, START + 5_000);
    let last_event = group.state.events().next().map(|event| event.kind);
    assert_eq!(last_event, Some(EventKind::LicenseStateChanged));
    group.advance(IdempotencyRecord::RETENTION_MS);
    assert!(group.state.idempotency.is_empty(), "the key lived its day");
    assert!(group.state.idempotency_age.is_empty());
}

#[test]
fn a_reset_under_an_idempotency_key_is_no_jump_either() {
    let mut group = setup();
    group.now += MAX_JUMP_MS + 1;
    group.apply_ok(Command::Idempotent {
        key: "k".into(),
        request: Digest([1; 32]),
        command: Box::new(Command::ResetClock { by: operator() }),
    });
    assert!(group.state.clock_hold().is_none());
    assert_eq!(group.state.meta().time_ms, group.now);
}

#[test]
fn a_hold_is_in_snapshots() {
    let mut group = setup();
    group.now += YEAR;
    group.apply_ok(Command::Tick);
    let loaded = ClusterState::from_records(snapshot(&group.state)).expect("its own records");
    assert_eq!(loaded.clock_hold(), group.state.clock_hold());
    assert!(loaded.clock_hold().is_some());
}

#[test]
fn the_wrong_clock_of_a_manager_that_has_gone_is_forgotten_in_silence() {
    let mut group = setup();
    for ahead_ms in [Some(60_000), None] {
        group.apply_ok(Command::ReportClock {
            manager_id: id(77).0,
            ahead_ms,
        });
    }
    assert!(group.state.skewed_clocks().is_empty());
    let last_event = group.state.events().next().map(|event| event.kind);
    assert_eq!(last_event, Some(EventKind::ClockOff));
}

#[test]
fn time_never_goes_back() {
    let mut group = TestCluster::bootstrapped();
    group.now = START - 10_000;
    group.apply_ok(Command::Tick);
    assert_eq!(group.state.meta().time_ms, START);
}
