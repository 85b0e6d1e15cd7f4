//! Tests that the names of removed nodes are retained for their statistics.

use super::*;
use crate::state::former_nodes::MAX_FORMER_NODES;

const DAY: u64 = 86_400_000;

fn setup() -> TestCluster {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(install_license(10_000, START * 2));
    group
}

/// Registers a node, records one sample for it, and stops it.
fn join_report_and_stop(group: &mut TestCluster, number: u128) {
    group.join(number).expect("a seat");
    group.apply_ok(record_samples(number, 1, vec![sample(1, 10)]));
    stop(group, number);
}

fn stop(group: &mut TestCluster, number: u128) {
    group.apply_ok(Command::LeaveNode {
        node_id: id(number),
        hold_seat: true,
    });
}

#[test]
fn a_removed_node_keeps_its_name_for_as_long_as_it_has_statistics() {
    let mut group = setup();
    join_report_and_stop(&mut group, 1);
    group.advance(2 * DAY);
    assert!(group.state.node(id(1)).is_none());
    assert_eq!(group.state.node_name(id(1)), Some("gw-1"));
    let loaded = ClusterState::from_records(snapshot(&group.state)).expect("its own records");
    let former = loaded.former_node(id(1)).expect("it is in snapshots");
    assert_eq!(former.fleet, FleetName::default_fleet());
    assert_eq!(former.removed_ms, START);
    assert_eq!(former.reason, "stopped by its operator");
    let has_statistics = |group: &TestCluster| {
        let mut hours = group.state.windows_from(crate::WindowTier::NodeHour, 0);
        hours.any(|(key, _)| key.node_id == id(1))
    };
    assert!(has_statistics(&group));
    group.advance(28 * DAY);
    assert_eq!(group.state.node_name(id(1)), Some("gw-1"));
    group.advance(DAY);
    assert!(!has_statistics(&group));
    assert_eq!(group.state.node_name(id(1)), None);
}

#[test]
fn a_reaped_node_is_recorded_with_the_reason_until_it_returns() {
    let mut group = setup();
    group.join(1).expect("a seat");
    group.apply_ok(record_samples(1, 1, vec![sample(1, 10)]));
    group.apply_ok(Command::SetNodeState {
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
    let mut group = setup();
    group.join(1).expect("a seat");
    stop(&mut group, 1);
    group.advance(2 * DAY);
    assert_eq!(group.state.former_nodes().count(), 0);
}

#[test]
fn beyond_the_limit_the_oldest_former_node_is_evicted() {
    let mut group = setup();
    for number in 0..=MAX_FORMER_NODES as u128 {
        group.now += 1;
        join_report_and_stop(&mut group, number + 1);
    }
    assert_eq!(group.state.former_nodes().count(), MAX_FORMER_NODES);
    assert!(group.state.former_node(id(1)).is_none());
    assert!(group.state.former_node(id(2)).is_some());
}
