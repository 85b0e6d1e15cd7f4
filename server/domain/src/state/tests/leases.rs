//! Tests the events for leases that expire while their node is out of contact.

use super::*;
use crate::{ClusterEvent, EventKind};

const MINUTE: u64 = 60_000;

fn setup() -> TestCluster {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(Command::RegisterNode(registration(1, 1)));
    group.apply_ok(Command::RenewLease {
        node_id: id(1),
        until_ms: START + 10 * MINUTE,
    });
    group
}

fn set_state(group: &mut TestCluster, to: NodeState) {
    let node = group.state.node(id(1)).expect("it registered").clone();
    group.apply_ok(Command::SetNodeState {
        node_id: id(1),
        from: node.state,
        from_since_ms: node.state_since_ms,
        to,
        reason: "silent".into(),
    });
}

fn tick_minutes(group: &mut TestCluster, minutes: u64) {
    for _ in 0..minutes {
        group.now += MINUTE;
        group.apply_ok(Command::Tick);
    }
}

fn expiry_events(group: &TestCluster) -> Vec<ClusterEvent> {
    let events = group.state.events();
    events
        .filter(|event| event.kind == EventKind::NodeLeaseEnded)
        .cloned()
        .collect()
}

#[test]
fn a_lease_expiry_and_the_nodes_return_are_each_reported_once() {
    let mut group = setup();
    set_state(&mut group, NodeState::Unreachable);
    set_state(&mut group, NodeState::Down);
    tick_minutes(&mut group, 9);
    assert!(expiry_events(&group).is_empty(), "the lease still goes on");
    tick_minutes(&mut group, 30);
    let events = expiry_events(&group);
    assert_eq!(events.len(), 1, "{events:?}");
    assert_eq!(events[0].time_ms, START + 10 * MINUTE);
    assert_eq!(events[0].subject_id, Some(id(1).0));
    group.apply_ok(Command::RegisterNode(NodeRegistration {
        lease_until_ms: group.now + 10 * MINUTE,
        ..registration(1, 1)
    }));
    let event = group.state.events().next().expect("an event").clone();
    assert_eq!(event.kind, EventKind::NodeActive);
    assert!(event.message.contains("free version"), "{}", event.message);
    // The expiry of the new lease gets its own event.
    set_state(&mut group, NodeState::Unreachable);
    tick_minutes(&mut group, 30);
    assert_eq!(expiry_events(&group).len(), 2);
}

#[test]
fn no_lease_expiry_is_reported_for_an_active_or_stopped_node() {
    let mut group = setup();
    tick_minutes(&mut group, 30);
    assert!(expiry_events(&group).is_empty(), "it is active");
    let mut group = setup();
    group.apply_ok(Command::LeaveNode {
        node_id: id(1),
        hold_seat: true,
    });
    tick_minutes(&mut group, 30);
    assert!(expiry_events(&group).is_empty(), "it was stopped");
}
