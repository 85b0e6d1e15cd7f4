use super::*;
use crate::state::operation::MAX_DRAINS_OF_NOBODY;
use crate::{EventKind, FileDrift, Outcome, Seat};

fn drain(group: &mut Group, node_id: NodeId, draining: bool) -> Outcome {
    let by = "ops".into();
    told(
        group,
        Command::DrainNode {
            node_id,
            draining,
            by,
        },
    )
}

fn told(group: &mut Group, command: Command) -> Outcome {
    group.index += 1;
    group.state.apply(group.index, &entry(group.now, command))
}

fn with_node() -> (Group, NodeId) {
    let mut group = Group::begun();
    group.join(1).expect("a free seat");
    (group, id(1))
}

#[test]
fn a_drained_node_keeps_its_seat_and_is_drained_over_a_clean_stop_until_told_otherwise() {
    let (mut group, id) = with_node();
    let outcome = drain(&mut group, id, true);
    let drained_at = group.index;
    assert_eq!(outcome.result, Ok(Applied::Done));
    assert_eq!(outcome.events[0].kind, EventKind::NodeDrained);
    assert_eq!(group.state.node(id).expect("there").seat, Seat::Held);
    let again = drain(&mut group, id, true);
    assert_eq!(again.result, Ok(Applied::Unchanged));
    let stop = Command::LeaveNode {
        node_id: id,
        hold_seat: true,
    };
    group.done(stop);
    group.state = ClusterState::from_records(group.state.records()).expect("whole");
    let by = group.state.draining(id).map(|it| it.by.as_str());
    assert_eq!(by, Some("ops"));
    let order = |group: &Group| group.state.drain_order(id).map(|it| it.index);
    assert_eq!(order(&group), Some(drained_at));
    assert!(drain(&mut group, id, false).result.is_ok());
    assert!(group.state.draining(id).is_none());
    assert!(order(&group) > Some(drained_at), "newer than the drain");
}

#[test]
fn a_node_that_is_removed_for_good_is_told_to_take_traffic_should_it_return() {
    let (mut group, id) = with_node();
    drain(&mut group, id, true);
    group.done(Command::LeaveNode {
        node_id: id,
        hold_seat: false,
    });
    assert!(group.state.draining(id).is_none());
    let order = group.state.drain_order(id).map(|it| it.index);
    assert_eq!(order, Some(group.index));
}

fn edited() -> FileDrift {
    FileDrift {
        found_ms: 0,
        file: "/x/gateway-1.json".into(),
        expected: Digest([1; 32]),
        found: Some(Digest([2; 32])),
        reason: "edited by hand".into(),
    }
}

/// A node that was drained, moved and had its file edited, and was then stopped.
fn stopped() -> (Group, NodeId) {
    let (mut group, id) = with_node();
    group.done(Command::RegisterNode(NodeRegistration {
        gateway_address: "10.0.0.2:8080".into(),
        ..registration(1, 1)
    }));
    group.done(Command::ReportDrift {
        node_id: id,
        drift: Some(edited()),
    });
    drain(&mut group, id, true);
    group.done(Command::LeaveNode {
        node_id: id,
        hold_seat: true,
    });
    (group, id)
}

#[test]
fn what_was_said_of_a_node_goes_with_its_record_but_for_the_word_on_draining() {
    let (mut group, id) = stopped();
    assert!(group.state.drift(id).is_some(), "it may come back");
    assert!(group.state.moved(id).is_some());
    group.pass(2 * 86_400_000);
    assert!(group.state.node(id).is_none());
    assert!(group.state.drift(id).is_none() && group.state.moved(id).is_none());
    assert!(group.state.draining(id).is_some(), "it still believes it");
}

#[test]
fn a_stopped_node_that_is_removed_for_good_leaves_nothing_behind() {
    let (mut group, id) = stopped();
    group.done(Command::LeaveNode {
        node_id: id,
        hold_seat: false,
    });
    let state = &group.state;
    assert!(state.drift(id).is_none() && state.draining(id).is_none());
    assert!(state.moved(id).is_none());
}

#[test]
fn of_the_words_on_draining_nodes_that_are_gone_the_newest_are_kept() {
    let (mut group, here) = stopped();
    let surplus = 3;
    for number in 0..(MAX_DRAINS_OF_NOBODY + surplus) as u64 {
        let order = DrainOrder {
            index: 1_000_000 - number,
            draining: None,
        };
        group
            .state
            .drains
            .insert(id(100 + u128::from(number)), order);
    }
    group.done(Command::Tick);
    assert_eq!(group.state.drains.len(), MAX_DRAINS_OF_NOBODY + 1);
    assert!(group.state.drain_order(here).is_some(), "it is known");
    assert!(group.state.drain_order(id(100)).is_some(), "the newest");
    let oldest = id(100 + (MAX_DRAINS_OF_NOBODY + surplus) as u128 - 1);
    assert!(group.state.drain_order(oldest).is_none());
}

#[test]
fn drift_is_told_once_and_its_end_once() {
    let (mut group, id) = with_node();
    let drift = edited();
    let mut kinds = Vec::new();
    for drift in [Some(&drift), Some(&drift), None, None] {
        let command = Command::ReportDrift {
            node_id: id,
            drift: drift.cloned(),
        };
        let outcome = told(&mut group, command);
        kinds.push(outcome.events.first().map(|event| event.kind));
    }
    let (found, gone) = (EventKind::DriftFound, EventKind::DriftGone);
    assert_eq!(kinds, [Some(found), None, Some(gone), None]);
    assert!(group.state.drift(id).is_none());
}

#[test]
fn nothing_is_done_with_a_node_that_nobody_knows() {
    let (mut group, _) = with_node();
    let outcome = drain(&mut group, id(99), true);
    assert_eq!(outcome.result, Err(Rejected::NoSuchNode(id(99))));
    assert!(outcome.events.is_empty());
}

#[test]
fn a_refusal_is_an_answer_to_its_version_and_to_no_other() {
    let (mut group, id) = with_node();
    group.publish(None, 1).expect("the first");
    group.done(Command::AcknowledgeVersion {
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
    let said = node.refusal_of(1).map(|it| it.text.as_str());
    assert_eq!(said, Some("unknown namespace"));
    assert_eq!(node.refusal_of(2), None);
}
