//! Tests the reason that is recorded when a node is removed after being down for too long.

use super::*;

#[test]
fn the_reap_reason_states_how_long_the_lease_remains_valid() {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    let reaped_ms = START + 259_200_000;
    let renewed = group.apply(Command::RenewLease {
        node_id: id(1),
        until_ms: reaped_ms + 90 * 60_000,
    });
    renewed.expect("renewed");
    for (from, to) in [
        (NodeState::Active, NodeState::Unreachable),
        (NodeState::Unreachable, NodeState::Down),
    ] {
        let step = group.apply(Command::SetNodeState {
            node_id: id(1),
            from,
            from_since_ms: START,
            to,
            reason: "test".into(),
        });
        step.expect("a step");
    }
    let reason = |now| {
        let group = TestCluster {
            now,
            state: group.state.clone(),
            index: 0,
        };
        match group.plan_for(1, DEAD).remove(0) {
            Command::SetNodeState { reason, .. } => reason,
            other => panic!("{other:?}"),
        }
    };
    let message = reason(reaped_ms);
    assert!(message.ends_with("valid for up to 2 h more"), "{message}");
    assert_eq!(
        reason(reaped_ms + 90 * 60_000),
        "down for the whole reap time"
    );
}
