//! Builds a node's drain order, and records the keyring revision and file drift that the node reports.

use krakend_domain::{Command, Digest, FileDrift, NodeId};
use krakend_proto::{digest_from, node as wire};
use krakend_raft::ProposeError;
use tonic::Status;

use super::{NodeServiceContext, session::sanitize};
use crate::propose::propose;

/// Builds the message that sets whether the node takes traffic. A node takes traffic until an operator drains it.
pub fn drain_message(context: &NodeServiceContext, node_id: NodeId) -> wire::Drain {
    context.group.inspect(|state| {
        let order = state.drain_order(node_id);
        wire::Drain {
            epoch: state.meta().epoch,
            index: order.map_or(0, |order| order.index),
            draining: order.is_some_and(|order| order.draining.is_some()),
        }
    })
}

/// Records the keyring revision that a node has. Proposes nothing if it is unchanged.
pub async fn record_keyring_revision(
    context: &NodeServiceContext,
    node_id: NodeId,
    revision: u64,
) -> Result<(), Status> {
    if context.group.stale().state.acked_keyring_revision(node_id) == revision {
        return Ok(());
    }
    let command = Command::AcknowledgeKeyring { node_id, revision };
    match propose(&context.group, command).await {
        Ok(_) | Err(ProposeError::Rejected { .. }) => Ok(()),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

/// Records the file drift that a node reports. Proposes nothing if it is unchanged.
pub async fn record_drift(
    context: &NodeServiceContext,
    node_id: NodeId,
    reported: &wire::FileState,
) -> Result<(), Status> {
    let drift = parse_drift(reported)?;
    let state = context.group.stale().state;
    let is_unchanged = match (state.drift(node_id), &drift) {
        (None, None) => true,
        (Some(stored), Some(reported)) => stored.is_same(reported),
        _ => false,
    };
    if is_unchanged {
        return Ok(());
    }
    match propose(&context.group, Command::ReportDrift { node_id, drift }).await {
        Ok(_) | Err(ProposeError::Rejected { .. }) => Ok(()),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

fn parse_drift(reported: &wire::FileState) -> Result<Option<FileDrift>, Status> {
    if !reported.drifted {
        return Ok(None);
    }
    let digest = |field, bytes: &[u8]| -> Result<Digest, Status> {
        digest_from(field, bytes).map_err(|error| Status::invalid_argument(error.to_string()))
    };
    let found = if reported.found.is_empty() {
        None
    } else {
        Some(digest("found", &reported.found)?)
    };
    Ok(Some(FileDrift {
        found_ms: 0,
        file: sanitize(&reported.file, 1_000),
        expected: digest("expected", &reported.expected)?,
        found,
        reason: sanitize(&reported.reason, 300),
    }))
}
