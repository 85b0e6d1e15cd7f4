use super::*;
use crate::{Event, EventKind};

const MINUTE: u64 = 60_000;

fn begun() -> Group {
    let mut group = Group::begun();
    group.done(Command::RegisterNode(at("10.0.0.1:8080", "10.0.0.1:7000")));
    group
}

fn at(gateway: &str, gossip: &str) -> NodeRegistration {
    NodeRegistration {
        gateway_address: gateway.into(),
        gossip_address: gossip.into(),
        ..registration(1, 1)
    }
}

fn goes(group: &mut Group, gateway: &str, gossip: &str) {
    group.now += MINUTE;
    group.done(Command::RegisterNode(at(gateway, gossip)));
}

fn told(group: &Group) -> Vec<Event> {
    let events = group.state.events();
    let mut told: Vec<_> = events
        .filter(|event| event.kind == EventKind::NodeMoved)
        .cloned()
        .collect();
    told.reverse();
    told
}

#[test]
fn a_node_at_another_address_is_told_with_where_it_was() {
    let mut group = begun();
    goes(&mut group, "10.0.0.2:8080", "10.0.0.2:7000");
    let told = told(&group);
    assert_eq!(told.len(), 1, "{told:?}");
    assert_eq!(
        told[0].message,
        "gw-1 moved from 10.0.0.1:8080 to 10.0.0.2:8080"
    );
    assert_eq!(told[0].subject_id, Some(id(1).0));
    let moved = group.state.moved(id(1)).expect("it is known");
    assert_eq!(moved.gateway_address, "10.0.0.1:8080");
    assert_eq!((moved.at_ms, moved.returns), (group.now, 0));
}

#[test]
fn a_restart_at_the_same_address_is_no_move_whatever_its_port_of_gossip() {
    let mut group = begun();
    goes(&mut group, "10.0.0.1:8080", "");
    goes(&mut group, "10.0.0.1:8080", "10.0.0.1:7345");
    assert!(told(&group).is_empty());
    assert!(group.state.moved(id(1)).is_none());
    goes(&mut group, "10.0.0.1:8080", "10.0.0.9:7000");
    assert_eq!(told(&group).len(), 1, "it gossips from elsewhere");
}

#[test]
fn two_that_use_one_id_in_turn_are_told_twice_and_no_more() {
    let mut group = begun();
    for _ in 0..5 {
        goes(&mut group, "10.0.0.2:8080", "10.0.0.2:7000");
        goes(&mut group, "10.0.0.1:8080", "10.0.0.1:7000");
    }
    let told = told(&group);
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(
        told[1].message.contains("two processes"),
        "{}",
        told[1].message
    );
    assert_eq!(group.state.moved(id(1)).map(|it| it.returns), Some(9));
}

#[test]
fn who_moves_back_after_a_while_has_moved() {
    let mut group = begun();
    goes(&mut group, "10.0.0.2:8080", "10.0.0.2:7000");
    group.now += 10 * MINUTE;
    goes(&mut group, "10.0.0.1:8080", "10.0.0.1:7000");
    let told = told(&group);
    assert_eq!(told.len(), 2);
    assert!(
        told[1].message.contains("moved from"),
        "{}",
        told[1].message
    );
}

#[test]
fn a_node_that_was_removed_for_good_has_no_former_address() {
    let mut group = begun();
    goes(&mut group, "10.0.0.2:8080", "10.0.0.2:7000");
    group.done(Command::LeaveNode {
        node_id: id(1),
        hold_seat: false,
    });
    assert!(group.state.moved(id(1)).is_none());
}
