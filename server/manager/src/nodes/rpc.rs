//! Sends a request to a node over its session. Sessions are with the leader, so any other manager relays the request.

use std::time::{Duration, Instant};

use krakend_domain::{NodeId, NodeState};
use krakend_proto::node::{Answer, Question, question::Question as RequestKind};
use prost::Message;
use tokio::sync::{mpsc, oneshot};

use super::{NodeServiceContext, request_queue::QueuedNodeRequest};
use crate::relay::{NodeRequestError, RelayRequest, RelayResponse, TRANSIT_MARGIN, decode_error};

/// An active node is expected to connect to the leader within this time.
const SESSION_WAIT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Sends a request to a node and returns its response. Works on any manager.
pub async fn call_node(
    context: &NodeServiceContext,
    node_id: NodeId,
    request: RequestKind,
    timeout: Duration,
) -> Result<Answer, NodeRequestError> {
    if context.group.leadership().borrow().is_me {
        return call_as_leader(context, node_id, request, timeout).await;
    }
    let request = Question {
        id: 0,
        question: Some(request),
    };
    let relayed = RelayRequest::new(node_id.0, request.encode_to_vec(), timeout);
    let response = relayed
        .send(&context.group, timeout + TRANSIT_MARGIN)
        .await?;
    Answer::decode(response.as_slice()).map_err(|error| NodeRequestError::Leader(error.to_string()))
}

/// On the leader, forwards a request relayed by another manager to its node.
pub async fn handle_relayed(context: &NodeServiceContext, relayed: &RelayRequest) -> RelayResponse {
    let request = Question::decode(relayed.payload.as_slice()).map_err(decode_error)?;
    let request = request
        .question
        .ok_or_else(|| decode_error("it comes from a newer version"))?;
    let timeout = Duration::from_millis(relayed.timeout_ms.min(120_000));
    let response = call_as_leader(context, NodeId(relayed.subject), request, timeout).await?;
    Ok(response.encode_to_vec())
}

/// Returns the request queue of the node's session. Waits briefly for an active node that has just joined or is reconnecting
/// after a leader change.
async fn wait_for_session(
    context: &NodeServiceContext,
    node_id: NodeId,
    timeout: Duration,
) -> Result<mpsc::Sender<QueuedNodeRequest>, NodeRequestError> {
    let deadline = Instant::now() + timeout.min(SESSION_WAIT_TIMEOUT);
    loop {
        if let Some(queue) = context.sessions.request_sender(node_id) {
            return Ok(queue);
        }
        let state = context.group.stale().state;
        let is_active = state
            .node(node_id)
            .is_some_and(|node| node.state == NodeState::Active);
        if !is_active || Instant::now() >= deadline {
            return Err(NodeRequestError::NoSession);
        }
        drop(state);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A request that changes nothing is repeated once if its session ends: a node reconnects right after it has joined, and when its
/// gateway changes.
pub(super) async fn call_as_leader(
    context: &NodeServiceContext,
    node_id: NodeId,
    request: RequestKind,
    timeout: Duration,
) -> Result<Answer, NodeRequestError> {
    let is_read_only = matches!(
        request,
        RequestKind::ReadDocument(_)
            | RequestKind::ReadLog(_)
            | RequestKind::ReadLogLevel(_)
            | RequestKind::SearchRequests(_)
            | RequestKind::CheckDocument(_)
    );
    let retry = is_read_only.then(|| request.clone());
    let started = Instant::now();
    match (call_once(context, node_id, request, timeout).await, retry) {
        (Err(NodeRequestError::SessionEnded), Some(request)) => {
            // The ended session leaves the registry a moment after it drops its requests.
            tokio::time::sleep(POLL_INTERVAL).await;
            call_once(
                context,
                node_id,
                request,
                timeout.saturating_sub(started.elapsed()),
            )
            .await
        }
        (result, _) => result,
    }
}

async fn call_once(
    context: &NodeServiceContext,
    node_id: NodeId,
    request: RequestKind,
    timeout: Duration,
) -> Result<Answer, NodeRequestError> {
    let queue = wait_for_session(context, node_id, timeout).await?;
    let (response, receiver) = oneshot::channel();
    let queued = QueuedNodeRequest {
        request,
        response_sender: response,
    };
    queue.try_send(queued).map_err(|_| NodeRequestError::Busy)?;
    match tokio::time::timeout(timeout, receiver).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(_)) => Err(NodeRequestError::SessionEnded),
        Err(_) => Err(NodeRequestError::TimedOut(timeout.as_secs())),
    }
}
