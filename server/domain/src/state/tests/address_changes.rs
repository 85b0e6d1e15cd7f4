//! Tests how changes of a node's address are recorded and reported.

use super::*;
use crate::{ClusterEvent, EventKind};

const MINUTE: u64 = 60_000;

fn setup() -> TestCluster {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(Command::RegisterNode(registration_at(
        "10.0.0.1:8080",
        "10.0.0.1:7000",
    )));
    group
}

fn registration_at(gateway: &str, gossip: &str) -> NodeRegistration {
    NodeRegistration {
        gateway_address: gateway.into(),
        gossip_address: gossip.into(),
        ..registration(1, 1)
    }
}

fn move_to(group: &mut TestCluster, gateway: &str, gossip: &str) {
    group.now += MINUTE;
    group.apply_ok(Command::RegisterNode(registration_at(gateway, gossip)));
}

fn move_events(group: &TestCluster) -> Vec<ClusterEvent> {
    let events = group.state.events();
    let mut move_events: Vec<_> = events
        .filter(|event| event.kind == EventKind::NodeMoved)
        .cloned()
        .collect();
    move_events.reverse();
    move_events
}

#[test]
fn an_address_change_is_reported_with_the_previous_address() {
    let mut group = setup();
    move_to(&mut group, "10.0.0.2:8080", "10.0.0.2:7000");
    let events = move_events(&group);
    assert_eq!(events.len(), 1, "{events:?}");
    assert_eq!(
        events[0].message,
        "gw-1 moved from 10.0.0.1:8080 to 10.0.0.2:8080"
    );
    assert_eq!(events[0].subject_id, Some(id(1).0));
    let change = group.state.address_change(id(1)).expect("it is known");
    assert_eq!(change.gateway_address, "10.0.0.1:8080");
    assert_eq!((change.at_ms, change.return_count), (group.now, 0));
}

#[test]
fn a_restart_at_the_same_address_is_no_move_whatever_its_port_of_gossip() {
    let mut group = setup();
    move_to(&mut group, "10.0.0.1:8080", "");
    move_to(&mut group, "10.0.0.1:8080", "10.0.0.1:7345");
    assert!(move_events(&group).is_empty());
    assert!(group.state.address_change(id(1)).is_none());
    move_to(&mut group, "10.0.0.1:8080", "10.0.0.9:7000");
    assert_eq!(move_events(&group).len(), 1, "it gossips from elsewhere");
}

#[test]
fn two_processes_alternating_on_one_id_cause_only_two_events() {
    let mut group = setup();
    for _ in 0..5 {
        move_to(&mut group, "10.0.0.2:8080", "10.0.0.2:7000");
        move_to(&mut group, "10.0.0.1:8080", "10.0.0.1:7000");
    }
    let events = move_events(&group);
    assert_eq!(events.len(), 2, "{events:?}");
    assert!(
        events[1].message.contains("two processes"),
        "{}",
        events[1].message
    );
    assert_eq!(
        group.state.address_change(id(1)).map(|it| it.return_count),
        Some(9)
    );
}

#[test]
fn returning_to_an_address_much_later_is_an_ordinary_move() {
    let mut group = setup();
    move_to(&mut group, "10.0.0.2:8080", "10.0.0.2:7000");
    group.now += 10 * MINUTE;
    move_to(&mut group, "10.0.0.1:8080", "10.0.0.1:7000");
    let events = move_events(&group);
    assert_eq!(events.len(), 2);
    assert!(
        events[1].message.contains("moved from"),
        "{}",
        events[1].message
    );
}

#[test]
fn a_node_that_was_removed_for_good_has_no_former_address() {
    let mut group = setup();
    move_to(&mut group, "10.0.0.2:8080", "10.0.0.2:7000");
    group.apply_ok(Command::LeaveNode {
        node_id: id(1),
        hold_seat: false,
    });
    assert!(group.state.address_change(id(1)).is_none());
}
