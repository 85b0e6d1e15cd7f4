//! Has one node send a request through a document that is not published.

use std::time::Duration;

use bytes::Bytes;
use krakend_domain::{FleetName, NodeId};
use krakend_proto::node::{Answer, TryDocument, question::Question as RequestKind};
use prost::Message;
use serde::{Deserialize, Serialize};

use super::{
    MAX_DOCUMENT_BYTES, NodeServiceContext, candidates::MAX_RELAYED_BYTES, rpc::call_as_leader,
};
use crate::relay::{self, NodeRequestError, RelayRequest, RelayResponse, decode_error};

/// Covers the start of a trial KrakenD, and the node's limit of 30 s for the request.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(50);

#[derive(Serialize, Deserialize)]
pub struct Trial {
    pub fleet: FleetName,
    pub node: NodeId,
    /// Compressed with zstd.
    pub document: Vec<u8>,
    /// The JSON of a spec's request.
    pub request: Vec<u8>,
}

/// Works on any manager. The request is never repeated, because it can change a backend's data.
pub async fn run_trial(
    context: &NodeServiceContext,
    trial: Trial,
) -> Result<Answer, NodeRequestError> {
    if context.group.leadership().borrow().is_me {
        return run_as_leader(context, trial).await;
    }
    if trial.document.len() > MAX_RELAYED_BYTES {
        return Err(NodeRequestError::Leader(
            "the document is too large to forward to the leader".into(),
        ));
    }
    let payload = postcard::to_vec(&trial).map_err(decode_error)?;
    let relayed = RelayRequest::new(relay::TRIAL, payload, TRIAL_TIMEOUT);
    let response = relayed
        .send(&context.group, TRIAL_TIMEOUT + relay::TRANSIT_MARGIN)
        .await?;
    Answer::decode(response.as_slice()).map_err(decode_error)
}

/// On the leader, runs a trial that another manager has relayed.
pub async fn handle_relayed_trial(context: &NodeServiceContext, payload: &[u8]) -> RelayResponse {
    let trial = postcard::from_bytes(payload).map_err(decode_error)?;
    Ok(run_as_leader(context, trial).await?.encode_to_vec())
}

async fn run_as_leader(
    context: &NodeServiceContext,
    trial: Trial,
) -> Result<Answer, NodeRequestError> {
    let document =
        zstd::bulk::decompress(&trial.document, MAX_DOCUMENT_BYTES).map_err(decode_error)?;
    let candidate = context
        .sessions
        .candidates
        .register(&trial.fleet, Bytes::from(document));
    let candidate = candidate.ok_or(NodeRequestError::Busy)?;
    let request = RequestKind::TryDocument(TryDocument {
        document: Some(candidate.reference.clone()),
        request: trial.request.into(),
    });
    call_as_leader(context, trial.node, request, TRIAL_TIMEOUT).await
}
