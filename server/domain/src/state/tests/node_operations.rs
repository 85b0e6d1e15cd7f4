//! Tests draining, drift and refusals, and the cleanup of per-node data.

use super::*;
use crate::state::node_operations::MAX_ORPHANED_DRAINS;
use crate::{ApplyOutcome, EventKind, FileDrift, SeatStatus};

fn drain(group: &mut TestCluster, node_id: NodeId, draining: bool) -> ApplyOutcome {
    let by = "ops".into();
    apply_with_outcome(
        group,
        Command::DrainNode {
            node_id,
            draining,
            by,
        },
    )
}

fn apply_with_outcome(group: &mut TestCluster, command: Command) -> ApplyOutcome {
    group.index += 1;
    group.state.apply(group.index, &entry(group.now, command))
}

fn with_node() -> (TestCluster, NodeId) {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a free seat");
    (group, id(1))
}

#[test]
fn a_drained_node_keeps_its_seat_and_is_drained_over_a_clean_stop_until_told_otherwise() {
    let (mut group, id) = with_node();
    let outcome = drain(&mut group, id, true);
    let drained_at = group.index;
    assert_eq!(outcome.result, Ok(CommandOutput::Done));
    assert_eq!(outcome.events[0].kind, EventKind::NodeDrained);
    assert_eq!(group.state.node(id).expect("there").seat, SeatStatus::Held);
    let repeated = drain(&mut group, id, true);
    assert_eq!(repeated.result, Ok(CommandOutput::Unchanged));
    let stop = Command::LeaveNode {
        node_id: id,
        hold_seat: true,
    };
    group.apply_ok(stop);
    group.state = ClusterState::from_records(group.state.records()).expect("whole");
    let by = group.state.draining(id).map(|it| it.by.as_str());
    assert_eq!(by, Some("ops"));
    let order = |group: &TestCluster| group.state.drain_order(id).map(|it| it.index);
    assert_eq!(order(&group), Some(drained_at));
    assert!(drain(&mut group, id, false).result.is_ok());
    assert!(group.state.draining(id).is_none());
    assert!(order(&group) > Some(drained_at), "newer than the drain");
}

#[test]
fn a_node_that_is_removed_for_good_is_told_to_take_traffic_should_it_return() {
    let (mut group, id) = with_node();
    drain(&mut group, id, true);
    group.apply_ok(Command::LeaveNode {
        node_id: id,
        hold_seat: false,
    });
    assert!(group.state.draining(id).is_none());
    let order = group.state.drain_order(id).map(|it| it.index);
    assert_eq!(order, Some(group.index));
}

fn file_drift() -> FileDrift {
    FileDrift {
        found_ms: 0,
        file: "/x/gateway-1.json".into(),
        expected: Digest([1; 32]),
        found: Some(Digest([2; 32])),
        reason: "edited by hand".into(),
    }
}

/// A node that was drained, moved and had its file edited, and was then stopped.
fn with_stopped_node() -> (TestCluster, NodeId) {
    let (mut group, id) = with_node();
    group.apply_ok(Command::RegisterNode(NodeRegistration {
        gateway_address: "10.0.0.2:8080".into(),
        ..registration(1, 1)
    }));
    group.apply_ok(Command::ReportDrift {
        node_id: id,
        drift: Some(file_drift()),
    });
    drain(&mut group, id, true);
    group.apply_ok(Command::LeaveNode {
        node_id: id,
        hold_seat: true,
    });
    (group, id)
}

#[test]
fn node_data_is_deleted_with_the_record_except_for_the_drain_order() {
    let (mut group, id) = with_stopped_node();
    assert!(group.state.drift(id).is_some(), "it may come back");
    assert!(group.state.address_change(id).is_some());
    group.advance(2 * 86_400_000);
    assert!(group.state.node(id).is_none());
    assert!(group.state.drift(id).is_none() && group.state.address_change(id).is_none());
    assert!(group.state.draining(id).is_some(), "it still believes it");
}

#[test]
fn a_stopped_node_that_is_removed_for_good_leaves_nothing_behind() {
    let (mut group, id) = with_stopped_node();
    group.apply_ok(Command::LeaveNode {
        node_id: id,
        hold_seat: false,
    });
    let state = &group.state;
    assert!(state.drift(id).is_none() && state.draining(id).is_none());
    assert!(state.address_change(id).is_none());
}

#[test]
fn only_the_newest_drain_orders_of_deleted_nodes_are_retained() {
    let (mut group, known_id) = with_stopped_node();
    let surplus = 3;
    for number in 0..(MAX_ORPHANED_DRAINS + surplus) as u64 {
        let order = DrainOrder {
            index: 1_000_000 - number,
            draining: None,
        };
        group
            .state
            .drains
            .insert(id(100 + u128::from(number)), order);
    }
    group.apply_ok(Command::Tick);
    assert_eq!(group.state.drains.len(), MAX_ORPHANED_DRAINS + 1);
    assert!(group.state.drain_order(known_id).is_some(), "it is known");
    assert!(group.state.drain_order(id(100)).is_some(), "the newest");
    let oldest = id(100 + (MAX_ORPHANED_DRAINS + surplus) as u128 - 1);
    assert!(group.state.drain_order(oldest).is_none());
}

#[test]
fn drift_and_its_end_are_each_reported_once() {
    let (mut group, id) = with_node();
    let drift = file_drift();
    let mut kinds = Vec::new();
    for drift in [Some(&drift), Some(&drift), None, None] {
        let command = Command::ReportDrift {
            node_id: id,
            drift: drift.cloned(),
        };
        let outcome = apply_with_outcome(&mut group, command);
        kinds.push(outcome.events.first().map(|event| event.kind));
    }
    let (found, gone) = (EventKind::DriftFound, EventKind::DriftGone);
    assert_eq!(kinds, [Some(found), None, Some(gone), None]);
    assert!(group.state.drift(id).is_none());
}

#[test]
fn draining_an_unknown_node_is_rejected() {
    let (mut group, _) = with_node();
    let outcome = drain(&mut group, id(99), true);
    assert_eq!(outcome.result, Err(CommandError::NoSuchNode(id(99))));
    assert!(outcome.events.is_empty());
}

#[test]
fn a_refusal_applies_only_to_its_own_version() {
    let (mut group, id) = with_node();
    group.publish(None, 1).expect("the first");
    group.apply_ok(Command::AcknowledgeVersion {
        node_id: id,
        epoch: 0,
        generation: 1,
        number: 1,
        digest: Digest([1; 32]),
        rendered: Digest([0; 32]),
        refusal: Some("unknown namespace".into()),
    });
    let parent = Some(Digest([1; 32]));
    group.publish(parent, 2).expect("the repaired one");
    let node = group.state.node(id).expect("there");
    let message = node.refusal_of(1).map(|it| it.text.as_str());
    assert_eq!(message, Some("unknown namespace"));
    assert_eq!(node.refusal_of(2), None);
}
