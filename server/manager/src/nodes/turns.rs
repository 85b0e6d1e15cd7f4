//! Two processes with one id: each session ends the other's, and both come back at once. So each has the session for a
//! while.

use std::time::Duration;

use krakend_domain::NodeId;
use krakend_proto::{node as wire, node::manager_message::Message as Out};
use tonic::{Status, Streaming};
use uuid::Uuid;

use super::{
    NodePort,
    session::{HEARTBEAT, Outgoing, say},
};

/// How long one of them stays. Within what twins are remembered for, so that they are not forgotten between two turns.
pub const TURN: Duration = Duration::from_secs(30);

/// Keeps a node's question while its twin has the session and its turn.
pub async fn wait(
    port: &NodePort,
    node_id: NodeId,
    run: Uuid,
    messages: &mut Streaming<wire::NodeMessage>,
    out: &Outgoing,
) -> Result<(), Status> {
    let mut beat = tokio::time::interval(HEARTBEAT);
    while port.sessions.has_turn_of_twin(node_id, run) {
        tokio::select! {
            _ = beat.tick() => say(out, Out::Heartbeat(super::heartbeat(port))).await?,
            () = port.stop.cancelled() => return Err(Status::unavailable("this manager is stopping")),
            message = messages.message() => {
                if message?.is_none() {
                    return Err(Status::cancelled("the node hung up"));
                }
            }
        }
    }
    Ok(())
}
