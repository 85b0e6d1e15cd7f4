//! Handles a node's graceful shutdown. Its goodbye is committed once, however often the node resends it.

use std::time::{Duration, Instant};

use krakend_domain::{ClusterState, Command, Millis, NodeId};
use krakend_proto::{node as wire, node::manager_message::Message as OutgoingMessage};
use tonic::Status;

use super::{
    NodeServiceContext,
    registration::{SessionAdmission, registered_node},
};
use crate::propose::propose;

const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Retains the request samples that came with a goodbye.
pub(super) fn archive_samples(context: &NodeServiceContext, node_id: NodeId, json: &[u8]) {
    if let Some(node) = context.group.stale().state.node(node_id) {
        let archives = &context.sessions.sample_archives;
        archives.insert(node, json, crate::clock::now_ms());
    }
}

/// Commits the node's goodbye. `until_ms` is the expiry of the session's lease, and identifies the lease being returned.
pub(super) async fn leave(
    context: &NodeServiceContext,
    node_id: NodeId,
    until_ms: Millis,
    is_permanent: bool,
) -> Result<(), Status> {
    let command = Command::ReturnLease {
        node_id,
        until_ms,
        hold_seat: !is_permanent,
    };
    propose(&context.group, command)
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    tracing::info!("{} left", node_id.to_prefixed_string());
    Ok(())
}

/// Handles a node that reconnects because its goodbye was not acknowledged: admits it so that it can resend the goodbye, or
/// confirms that it has left.
pub(super) async fn resume_unacknowledged(
    context: &NodeServiceContext,
    node_id: NodeId,
) -> Result<SessionAdmission, Status> {
    // The previous leader may already have committed the goodbye.
    let view = context
        .group
        .linearizable(Instant::now() + READ_TIMEOUT)
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(admission(&view.state, node_id))
}

/// A node that has sent its goodbye is not registered again, because the history would show a false return and a second stop. If
/// the goodbye was lost or is still in flight, the node continues with its current lease and resends it. Both goodbyes name the
/// same lease, so only one takes effect.
fn admission(state: &ClusterState, node_id: NodeId) -> SessionAdmission {
    match registered_node(state, node_id) {
        Some(node) => SessionAdmission::Admitted {
            epoch: state.meta().epoch,
            until_ms: node.lease_until_ms,
        },
        // A node that was marked down in the meantime also announces its departure through gossip.
        None => SessionAdmission::Ended(OutgoingMessage::Farewell(wire::Farewell {})),
    }
}

#[cfg(test)]
mod tests {
    use krakend_domain::{GatewayKind, NodeState};
    use uuid::Uuid;

    use super::*;
    use crate::test_support::{NODE, TestGroup};

    fn set_state(group: &mut TestGroup, to: NodeState) {
        let node = group.state.node(NODE).expect("it is known");
        let command = Command::SetNodeState {
            node_id: NODE,
            from: node.state,
            from_since_ms: node.state_since_ms,
            to,
            reason: "a test".into(),
        };
        group.apply(command);
    }

    #[test]
    fn a_node_that_said_goodbye_says_it_again_or_is_done_and_is_never_registered() {
        let farewell = SessionAdmission::Ended(OutgoingMessage::Farewell(wire::Farewell {}));
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let until_ms = group.state.node(NODE).expect("it is known").lease_until_ms;
        let epoch = group.state.meta().epoch;
        let admitted = SessionAdmission::Admitted { epoch, until_ms };
        assert_eq!(admission(&group.state, NODE), admitted);
        set_state(&mut group, NodeState::Unreachable);
        assert_eq!(admission(&group.state, NODE), admitted);

        let unreachable = group.state.clone();
        set_state(&mut group, NodeState::Down);
        assert_eq!(admission(&group.state, NODE), farewell);
        group.state = unreachable;

        // Both the original and the resent goodbye are applied.
        let stop_count = |group: &TestGroup| {
            let events = group.state.events();
            events
                .filter(|it| it.message.contains("stopped by its operator"))
                .count()
        };
        for _ in 0..2 {
            group.apply(Command::ReturnLease {
                node_id: NODE,
                until_ms,
                hold_seat: true,
            });
            assert_eq!(admission(&group.state, NODE), farewell);
            assert_eq!(stop_count(&group), 1);
        }
        assert_eq!(admission(&group.state, NodeId(Uuid::nil())), farewell);
    }
}
