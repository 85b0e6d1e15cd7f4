//! A node that stops: its goodbye is committed once, however often it has to be said.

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

/// Comes back when it is committed. The session knows until when the node's lease lasts, and so names what it ends.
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

/// Admits a node that got no answer to its goodbye, or tells it that all is done.
pub(super) async fn resume_unacknowledged(
    context: &NodeServiceContext,
    node_id: NodeId,
) -> Result<SessionAdmission, Status> {
    // The leader before may have committed it.
    let view = context
        .group
        .linearizable(Instant::now() + READ_TIMEOUT)
        .await
        .map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(admission(&view.state, node_id))
}

/// A node that has said goodbye is never registered again: the history would tell of a return that was none, and of a second
/// stop. Where its goodbye did not arrive, or is still on its way, it goes on with the lease that it has, and says it once more:
/// both name the same lease, and one of them counts.
fn admission(state: &ClusterState, node_id: NodeId) -> SessionAdmission {
    match registered_node(state, node_id) {
        Some(node) => SessionAdmission::Admitted {
            epoch: state.meta().epoch,
            until_ms: node.lease_until_ms,
        },
        // One that was given up meanwhile says it in gossip as well.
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

        // Both goodbyes arrive.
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
