//! Time-slices the session between two processes that share a node id. Otherwise each session would cancel the other, and both
//! processes would reconnect in a tight loop.

use std::time::Duration;

use futures::TryStreamExt;
use krakend_domain::NodeId;
use krakend_proto::node::manager_message::Message as OutgoingMessage;
use tonic::Status;
use uuid::Uuid;

use super::{
    NodeServiceContext,
    session::{HEARTBEAT_INTERVAL, NodeMessages, SessionSender, send_message},
};

/// How long one of the two processes has the session. Shorter than `DUPLICATE_ID_TTL`, so that the duplicate is not forgotten
/// between two slices.
pub const SESSION_TIME_SLICE: Duration = Duration::from_secs(30);

/// Parks a node's session request until the time slice of the other process with the same id has ended.
pub async fn wait_for_time_slice(
    context: &NodeServiceContext,
    node_id: NodeId,
    run: Uuid,
    messages: &mut NodeMessages,
    out: &SessionSender,
) -> Result<(), Status> {
    let mut heartbeat = tokio::time::interval(HEARTBEAT_INTERVAL);
    while context.sessions.is_reserved_by_duplicate(node_id, run) {
        tokio::select! {
            _ = heartbeat.tick() => send_message(out, OutgoingMessage::Heartbeat(super::heartbeat(context))).await?,
            () = context.stop.cancelled() => return Err(Status::unavailable("this manager is stopping")),
            message = messages.try_next() => {
                if message?.is_none() {
                    return Err(Status::cancelled("the node hung up"));
                }
            }
        }
    }
    Ok(())
}
