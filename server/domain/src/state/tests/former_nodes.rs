//! Who removed nodes were.

use super::*;
use crate::state::former_nodes::MAX_FORMER_NODES;

const DAY: u64 = 86_400_000;

fn begun() -> Group {
    let mut group = Group::begun();
    group.done(license(10_000, START * 2));
    group
}

/// It registers, reports, and is stopped.
fn come_and_go(group: &mut Group, number: u128) {
    group.join(number).expect("a seat");
    group.done(record(number, 1, vec![sample(1, 10)]));
    stop(group, number);
}

fn stop(group: &mut Group, number: u128) {
    group.done(Command::LeaveNode {
        node_id: id(number),
        hold_seat: true,
    });
}

#[test]
fn a_removed_node_keeps_its_name_for_as_long_as_there_are_figures_of_it() {
    let mut group = begun();
    come_and_go(&mut group, 1);
    group.pass(2 * DAY);
    assert!(group.state.node(id(1)).is_none());
    assert_eq!(group.state.node_name(id(1)), Some("gw-1"));
    let read = ClusterState::from_records(bytes(&group.state)).expect("its own records");
    let former = read.former_node(id(1)).expect("it is in snapshots");
    assert_eq!(former.fleet, FleetName::default_fleet());
    assert_eq!(former.removed_ms, START);
    assert_eq!(former.reason, "stopped by its operator");
    let figures = |group: &Group| {
        let mut hours = group.state.windows_from(crate::Tier::NodeHour, 0);
        hours.any(|(key, _)| key.node_id == id(1))
    };
    assert!(figures(&group));
    group.pass(28 * DAY);
    assert_eq!(group.state.node_name(id(1)), Some("gw-1"));
    group.pass(DAY);
    assert!(!figures(&group));
    assert_eq!(group.state.node_name(id(1)), None);
}

#[test]
fn a_node_that_was_given_up_is_remembered_with_the_reason_and_one_that_is_back_is_no_former_one() {
    let mut group = begun();
    group.join(1).expect("a seat");
    group.done(record(1, 1, vec![sample(1, 10)]));
    group.done(Command::SetNodeState {
        node_id: id(1),
        from: NodeState::Active,
        from_since_ms: START,
        to: NodeState::Removed,
        reason: "silent for 3 days".into(),
    });
    let former = group.state.former_node(id(1)).expect("remembered");
    assert_eq!(former.reason, "silent for 3 days");
    group.join(1).expect("a seat");
    assert!(group.state.former_node(id(1)).is_none());
}

#[test]
fn nobody_remembers_a_node_that_never_reported() {
    let mut group = begun();
    group.join(1).expect("a seat");
    stop(&mut group, 1);
    group.pass(2 * DAY);
    assert_eq!(group.state.former_nodes().count(), 0);
}

#[test]
fn beyond_the_bound_the_one_that_went_first_is_forgotten() {
    let mut group = begun();
    for number in 0..=MAX_FORMER_NODES as u128 {
        group.now += 1;
        come_and_go(&mut group, number + 1);
    }
    assert_eq!(group.state.former_nodes().count(), MAX_FORMER_NODES);
    assert!(group.state.former_node(id(1)).is_none());
    assert!(group.state.former_node(id(2)).is_some());
}
