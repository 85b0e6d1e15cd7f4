//! A group that has not been raised yet stores what the first release stores then, and no more.

use super::*;
use crate::{Event, EventKind};

const DAY: u64 = 86_400_000;

fn events(group: &Group, kind: EventKind) -> Vec<&Event> {
    let events = group.state.events();
    events.filter(|event| event.kind == kind).collect()
}

/// Has a node that moves, reports and is stopped for good, a licence that soon ends, and tokens that have ended.
fn lived(mut group: Group) -> Group {
    group.done(license(10, START + 20 * DAY));
    group.join(1).expect("a seat");
    let lease_until_ms = group.state.node(id(1)).expect("a node").lease_until_ms;
    group.done(Command::RegisterNode(NodeRegistration {
        gateway_address: "10.0.0.2:8080".into(),
        lease_until_ms,
        ..registration(1, 1)
    }));
    group.done(record(1, 1, vec![sample(1, 10)]));
    group.done(Command::CreateToken(TokenRecord {
        expires_ms: Some(START + 1),
        ..token(8)
    }));
    group
}

#[test]
fn what_came_to_the_program_later_begins_when_the_group_is_raised() {
    let mut forming = lived(Group::forming());
    let raised = lived(Group::begun());
    let until = |group: &Group| group.state.node(id(1)).expect("a node").lease_until_ms;
    assert_eq!(
        (until(&forming), until(&raised)),
        (START + 1_000, START + 1_001)
    );
    for (group, moves) in [(&forming, 0), (&raised, 1)] {
        assert_eq!(events(group, EventKind::NodeMoved).len(), moves);
        assert_eq!(group.state.moved(id(1)).is_some(), moves > 0);
        assert_eq!(group.state.audit_len() > 0, moves > 0);
        assert_eq!(group.state.license_notes().told_days.is_some(), moves > 0);
    }
    assert_eq!(forming.state.members_gone([Uuid::from_u128(3)]), None);
    forming.done(Command::LeaveNode {
        node_id: id(1),
        hold_seat: false,
    });
    forming.pass(8 * DAY);
    assert!(forming.state.former_node(id(1)).is_none());
    assert!(forming.state.token(Uuid::from_u128(8)).is_some());
    forming.raise(crate::RELEASED_LEVEL);
    forming.done(Command::Tick);
    assert!(forming.state.token(Uuid::from_u128(8)).is_none());
    assert!(forming.state.license_notes().told_days.is_some());
}

#[test]
fn a_node_that_was_removed_before_keeps_its_name() {
    let mut group = lived(Group::forming());
    group.done(Command::LeaveNode {
        node_id: id(1),
        hold_seat: true,
    });
    group.raise(crate::RELEASED_LEVEL);
    group.pass(2 * DAY);
    let former = group.state.former_node(id(1)).expect("remembered");
    assert_eq!((former.name.as_str(), former.reason.as_str()), ("gw-1", ""));
}

#[test]
fn the_end_of_a_lease_is_told_by_raised_groups_alone() {
    for (mut group, told) in [(Group::forming(), 0), (Group::begun(), 1)] {
        group.join(1).expect("a seat");
        let node = group.state.node(id(1)).expect("a node").clone();
        group.done(Command::SetNodeState {
            node_id: id(1),
            from: node.state,
            from_since_ms: node.state_since_ms,
            to: NodeState::Unreachable,
            reason: "silent".into(),
        });
        group.pass(60_000);
        assert_eq!(events(&group, EventKind::NodeLeaseEnded).len(), told);
        group.join(1).expect("back");
        let back = group.state.events().next().expect("an event");
        assert_eq!(back.message.contains("free version"), told > 0);
    }
}

#[test]
fn its_statistics_are_taken_over_whole_some_at_a_time() {
    let mut group = Group::forming();
    group.join(1).expect("a seat");
    for seq in 1..=600 {
        group.now = START + seq * 10_000;
        group.done(record(1, 1, vec![sample(seq, 10)]));
    }
    assert_eq!(
        (group.state.windows.len(), requests(&group.state)),
        (101, 0)
    );
    let read = ClusterState::from_records(bytes(&group.state)).expect("its own records");
    assert_eq!(bytes(&read), bytes(&group.state));
    group.raise(crate::RELEASED_LEVEL);
    for left in [69, 37, 5, 0] {
        group.done(Command::Tick);
        assert_eq!(group.state.windows.len(), left);
    }
    assert_eq!(requests(&group.state), 600 * 11);
}
