//! What an operator decided about a node, and what the node says that it holds and found.

use krakend_domain::{Command, Digest, FileDrift, NodeId};
use krakend_proto::{digest_from, node as wire};
use krakend_raft::ProposeError;
use tonic::Status;

use super::{NodePort, session::short};
use crate::propose::propose;

/// Whether the node shall take traffic; before anybody said something it shall.
pub fn drain(port: &NodePort, node_id: NodeId) -> wire::Drain {
    let state = port.group.stale().state;
    let order = state.drain_order(node_id);
    wire::Drain {
        epoch: state.meta().epoch,
        index: order.map_or(0, |order| order.index),
        draining: order.is_some_and(|order| order.draining.is_some()),
    }
}

/// What is not new costs no entry.
pub async fn keyring_held(port: &NodePort, node_id: NodeId, revision: u64) -> Result<(), Status> {
    if port.group.stale().state.acked_keyring_revision(node_id) == revision {
        return Ok(());
    }
    let command = Command::AcknowledgeKeyring { node_id, revision };
    match propose(&port.group, command).await {
        Ok(_) | Err(ProposeError::Rejected { .. }) => Ok(()),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

/// What is known already costs no entry.
pub async fn file_state(
    port: &NodePort,
    node_id: NodeId,
    said: &wire::FileState,
) -> Result<(), Status> {
    let drift = drift(said)?;
    let state = port.group.stale().state;
    let same = match (state.drift(node_id), &drift) {
        (None, None) => true,
        (Some(known), Some(said)) => known.is_same(said),
        _ => false,
    };
    if same {
        return Ok(());
    }
    match propose(&port.group, Command::ReportDrift { node_id, drift }).await {
        Ok(_) | Err(ProposeError::Rejected { .. }) => Ok(()),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

fn drift(said: &wire::FileState) -> Result<Option<FileDrift>, Status> {
    if !said.drifted {
        return Ok(None);
    }
    let digest = |field, bytes: &[u8]| -> Result<Digest, Status> {
        digest_from(field, bytes).map_err(|error| Status::invalid_argument(error.to_string()))
    };
    let found = match said.found.is_empty() {
        true => None,
        false => Some(digest("found", &said.found)?),
    };
    Ok(Some(FileDrift {
        found_ms: 0,
        file: short(&said.file, 1_000),
        expected: digest("expected", &said.expected)?,
        found,
        reason: short(&said.reason, 300),
    }))
}
