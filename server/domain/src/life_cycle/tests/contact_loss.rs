//! Tests which silent nodes count as cut off.

use std::time::Duration;

use super::*;
use crate::{ContactLossRules, NodeProfile};

const RULES: ContactLossRules = ContactLossRules {
    grace: Duration::from_secs(60),
    hold: Duration::from_secs(3_600),
};

fn fleet_of(count: u128) -> TestCluster {
    let mut group = TestCluster::bootstrapped();
    for number in 1..=count {
        group.join(number).expect("joined");
    }
    group
}

fn set_state(group: &mut TestCluster, numbers: impl IntoIterator<Item = u128>, to: NodeState) {
    for number in numbers {
        let node = group.state.node(id(number)).expect("a node");
        let command = Command::SetNodeState {
            node_id: node.id,
            from: node.state,
            from_since_ms: node.state_since_ms,
            to,
            reason: "a test".into(),
        };
        group.apply(command).expect("changed");
    }
}

fn lose(group: &mut TestCluster, numbers: std::ops::RangeInclusive<u128>) {
    set_state(group, numbers.clone(), NodeState::Unreachable);
    group.now += 60_000;
    set_state(group, numbers, NodeState::Down);
}

fn cut_off(group: &TestCluster) -> Vec<u128> {
    let nodes = RULES.cut_off_nodes(&group.state, &FleetName::default_fleet(), group.now);
    nodes.into_keys().map(|node| node.0.as_u128()).collect()
}

#[test]
fn over_half_of_a_fleet_and_at_least_three_are_cut_off() {
    for (size, lost, expected) in [(5, 3, 3), (3, 3, 3), (6, 3, 0), (2, 2, 0), (3, 2, 0)] {
        let mut group = fleet_of(size);
        lose(&mut group, 1..=lost);
        assert_eq!(cut_off(&group).len(), expected, "{lost} of {size}");
    }
}

#[test]
fn the_hold_counts_from_the_silence_and_ends_when_most_are_back() {
    let mut group = fleet_of(4);
    lose(&mut group, 1..=4);
    group.now = START + 3_599_999;
    assert_eq!(cut_off(&group), [1, 2, 3, 4]);
    group.now += 1;
    assert_eq!(cut_off(&group), []);
    group.now -= 1;
    group.join(1).expect("back");
    assert_eq!(cut_off(&group), [2, 3, 4]);
    group.join(2).expect("back");
    assert_eq!(cut_off(&group), []);
}

#[test]
fn nodes_that_die_one_by_one_are_dead_and_do_not_dilute_a_later_loss() {
    let mut group = fleet_of(8);
    for number in 1..=4 {
        lose(&mut group, number..=number);
        group.now += 1;
    }
    assert_eq!(cut_off(&group), []);
    lose(&mut group, 5..=7);
    assert_eq!(cut_off(&group), [5, 6, 7]);
}

#[test]
fn ephemeral_nodes_and_announced_departures_count_for_nothing() {
    let mut group = fleet_of(9);
    for number in 4..=7 {
        let profile = NodeProfile {
            ephemeral: true,
            ..NodeProfile::default()
        };
        let node_id = id(number);
        group
            .apply(Command::SetNodeProfile { node_id, profile })
            .expect("set");
    }
    for number in 8..=9 {
        let leave = Command::LeaveNode {
            node_id: id(number),
            hold_seat: true,
        };
        group.apply(leave).expect("left");
    }
    set_state(&mut group, 2..=4, NodeState::Unreachable);
    assert_eq!(cut_off(&group), []);
    set_state(&mut group, [1], NodeState::Unreachable);
    assert_eq!(cut_off(&group), [1, 2, 3]);
}
