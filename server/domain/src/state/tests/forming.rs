//! Tests that a group whose feature level has not been raised yet stores exactly what the first release stores at that level.

use super::*;
use crate::{ClusterEvent, EventKind};

const DAY: u64 = 86_400_000;

fn events(group: &TestCluster, kind: EventKind) -> Vec<&ClusterEvent> {
    let events = group.state.events();
    events.filter(|event| event.kind == kind).collect()
}

/// Adds a node that changes its address and reports statistics, a licence that expires soon, and a token that expires at once.
fn with_history(mut group: TestCluster) -> TestCluster {
    group.apply_ok(install_license(10, START + 20 * DAY));
    group.join(1).expect("a seat");
    let lease_until_ms = group.state.node(id(1)).expect("a node").lease_until_ms;
    group.apply_ok(Command::RegisterNode(NodeRegistration {
        gateway_address: "10.0.0.2:8080".into(),
        lease_until_ms,
        ..registration(1, 1)
    }));
    group.apply_ok(record_samples(1, 1, vec![sample(1, 10)]));
    group.apply_ok(Command::CreateToken(TokenRecord {
        expires_ms: Some(START + 1),
        ..token(8)
    }));
    group
}

#[test]
fn later_features_start_only_when_the_feature_level_is_raised() {
    let mut forming = with_history(TestCluster::forming());
    let raised = with_history(TestCluster::bootstrapped());
    let until = |group: &TestCluster| group.state.node(id(1)).expect("a node").lease_until_ms;
    assert_eq!(
        (until(&forming), until(&raised)),
        (START + 1_000, START + 1_001)
    );
    for (group, moves) in [(&forming, 0), (&raised, 1)] {
        assert_eq!(events(group, EventKind::NodeMoved).len(), moves);
        assert_eq!(group.state.address_change(id(1)).is_some(), moves > 0);
        assert_eq!(group.state.audit().count() > 0, moves > 0);
        assert_eq!(
            group.state.license_tracking().notified_days.is_some(),
            moves > 0
        );
    }
    assert_eq!(
        forming.state.record_removed_managers([Uuid::from_u128(3)]),
        None
    );
    forming.apply_ok(Command::LeaveNode {
        node_id: id(1),
        hold_seat: false,
    });
    forming.advance(8 * DAY);
    assert!(forming.state.former_node(id(1)).is_none());
    assert!(forming.state.token(Uuid::from_u128(8)).is_some());
    forming.raise_level(crate::ApplyRule::Formed.level());
    forming.apply_ok(Command::Tick);
    assert!(forming.state.token(Uuid::from_u128(8)).is_none());
    assert!(forming.state.license_tracking().notified_days.is_some());
}

#[test]
fn a_node_removed_while_the_group_was_forming_keeps_its_name() {
    let mut group = with_history(TestCluster::forming());
    group.apply_ok(Command::LeaveNode {
        node_id: id(1),
        hold_seat: true,
    });
    group.raise_level(crate::ApplyRule::Formed.level());
    group.advance(2 * DAY);
    let former = group.state.former_node(id(1)).expect("remembered");
    assert_eq!((former.name.as_str(), former.reason.as_str()), ("gw-1", ""));
}

#[test]
fn lease_expiry_is_not_reported_while_the_group_is_forming() {
    for (mut group, expected_events) in [
        (TestCluster::forming(), 0),
        (TestCluster::bootstrapped(), 1),
    ] {
        group.join(1).expect("a seat");
        let node = group.state.node(id(1)).expect("a node").clone();
        group.apply_ok(Command::SetNodeState {
            node_id: id(1),
            from: node.state,
            from_since_ms: node.state_since_ms,
            to: NodeState::Unreachable,
            reason: "silent".into(),
        });
        group.advance(60_000);
        assert_eq!(
            events(&group, EventKind::NodeLeaseEnded).len(),
            expected_events
        );
        group.join(1).expect("back");
        let event = group.state.events().next().expect("an event");
        assert_eq!(event.message.contains("free version"), expected_events > 0);
    }
}

#[test]
fn legacy_statistics_are_migrated_completely_in_batches() {
    let mut group = TestCluster::forming();
    group.join(1).expect("a seat");
    for seq in 1..=600 {
        group.now = START + seq * 10_000;
        group.apply_ok(record_samples(1, 1, vec![sample(seq, 10)]));
    }
    assert_eq!(
        (
            group.state.legacy_windows.len(),
            total_requests(&group.state)
        ),
        (101, 0)
    );
    let loaded = ClusterState::from_records(snapshot(&group.state)).expect("its own records");
    assert_eq!(snapshot(&loaded), snapshot(&group.state));
    group.raise_level(crate::ApplyRule::Formed.level());
    for remaining in [69, 37, 5, 0] {
        group.apply_ok(Command::Tick);
        assert_eq!(group.state.legacy_windows.len(), remaining);
    }
    assert_eq!(total_requests(&group.state), 600 * 11);
}
