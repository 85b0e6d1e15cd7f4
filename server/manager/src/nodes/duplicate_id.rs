//! Two processes with one id: each session ends the other's, and both come back at once. So each has the session for a
//! while.

use std::time::Duration;

use krakend_domain::NodeId;
use krakend_proto::{node as wire, node::manager_message::Message as OutgoingMessage};
use tonic::{Status, Streaming};
use uuid::Uuid;

use super::{
    NodeServiceContext,
    session::{HEARTBEAT_INTERVAL, SessionSender, send_message},
};

/// How long one of them stays. Within what twins are remembered for, so that they are not forgotten between two turns.
pub const SESSION_TIME_SLICE: Duration = Duration::from_secs(30);

/// Keeps a node's question while its twin has the session and its turn.
pub async fn wait_for_time_slice(
    context: &NodeServiceContext,
    node_id: NodeId,
    run: Uuid,
    messages: &mut Streaming<wire::NodeMessage>,
    out: &SessionSender,
) -> Result<(), Status> {
    let mut heartbeat = tokio::time::interval(HEARTBEAT_INTERVAL);
    while context.sessions.is_reserved_by_duplicate(node_id, run) {
        tokio::select! {
            _ = heartbeat.tick() => send_message(out, OutgoingMessage::Heartbeat(super::heartbeat(context))).await?,
            () = context.stop.cancelled() => return Err(Status::unavailable("this manager is stopping")),
            message = messages.message() => {
                if message?.is_none() {
                    return Err(Status::cancelled("the node hung up"));
                }
            }
        }
    }
    Ok(())
}
