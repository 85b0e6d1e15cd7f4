//! Records what a node reports in its session.

use krakend_domain::{Command, Digest, FleetName, NodeId};
use krakend_proto::{digest_from, node as wire, node::node_message::Message as IncomingMessage};
use krakend_raft::ProposeError;
use krakend_redact::without_secrets;
use tonic::Status;

use super::{
    NodeServiceContext, access_reports, operations, profiles, session::MAX_REFUSAL_CHARS,
    session_registry::SessionGuard,
};
use crate::propose::propose;

/// Handles the messages that need no response.
pub(super) async fn handle_message(
    context: &NodeServiceContext,
    node_id: NodeId,
    fleet: &FleetName,
    guard: &SessionGuard<'_>,
    incoming: IncomingMessage,
) -> Result<(), Status> {
    match incoming {
        IncomingMessage::Heartbeat(heartbeat) => {
            guard.record_activity(Some(heartbeat.ready));
            guard.set_node_clock(heartbeat.sent_ms);
            guard.set_faults(
                profiles::stale_names(&heartbeat),
                profiles::accept_error(&heartbeat),
                profiles::clock_offset_ms(&heartbeat),
            );
            Ok(())
        }
        IncomingMessage::Acknowledgement(acknowledgement) => {
            guard.record_activity(None);
            acknowledge(context, node_id, acknowledgement).await
        }
        IncomingMessage::FileState(file) => {
            guard.record_activity(None);
            operations::record_drift(context, node_id, &file).await
        }
        IncomingMessage::KeyringHeld(keyring) => {
            guard.record_activity(None);
            operations::record_keyring_revision(context, node_id, keyring.revision).await
        }
        IncomingMessage::AccessConfirmed(cursor) => {
            access_reports::confirm(context, node_id, cursor);
            Ok(())
        }
        IncomingMessage::AccessReport(report) => {
            access_reports::receive(context, node_id, fleet, report).await;
            Ok(())
        }
        // `message_loop` handles all remaining message types, so this is a second hello.
        _ => Err(Status::invalid_argument("a session has one Hello")),
    }
}

pub(super) async fn acknowledge(
    context: &NodeServiceContext,
    node_id: NodeId,
    ack: wire::Acknowledgement,
) -> Result<(), Status> {
    let digest = |field, bytes: &[u8]| -> Result<Digest, Status> {
        digest_from(field, bytes).map_err(|error| Status::invalid_argument(error.to_string()))
    };
    if ack.number == 0 {
        return Ok(());
    }
    let refused = !ack.refusal.is_empty();
    let command = Command::AcknowledgeVersion {
        node_id,
        epoch: ack.epoch,
        generation: ack.generation,
        number: ack.number,
        digest: digest("digest", &ack.digest)?,
        rendered: if refused {
            Digest([0; 32])
        } else {
            digest("rendered_digest", &ack.rendered_digest)?
        },
        refusal: refusal_text(&ack),
    };
    match propose(&context.group, command).await {
        Ok(_) => Ok(()),
        // The acknowledgement of an outdated order is rejected, and can be ignored.
        Err(ProposeError::Rejected { .. }) => Ok(()),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

/// Redacts the gateway's message: it may quote a URL with a password, and every user can read it.
pub(super) fn refusal_text(ack: &wire::Acknowledgement) -> Option<String> {
    if ack.refusal.is_empty() {
        return None;
    }
    let text = without_secrets(&ack.refusal);
    Some(text.chars().take(MAX_REFUSAL_CHARS).collect())
}
