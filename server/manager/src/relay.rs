//! Requests from one manager to another, mostly to the leader, which has the nodes' sessions. `app/relay_dispatch.rs` handles
//! them.

use std::time::Duration;

use krakend_domain::ManagerId;
use krakend_raft::{GroupHandle, RelayError};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Extra time allowed for the network hop between two managers.
pub const TRANSIT_MARGIN: Duration = Duration::from_secs(1);

/// Reserved subject ids that address the manager itself instead of a node. An earlier release treats them as unknown nodes and
/// returns an error.
pub const GROUP_METRICS: Uuid = Uuid::nil();
pub const LIVE_STATISTICS: Uuid = Uuid::max();
pub const PEER_STATUS: Uuid = Uuid::from_u128(u128::MAX - 1);
pub const LICENSE_VOTE: Uuid = Uuid::from_u128(u128::MAX - 2);
pub const CANDIDATE_CHECK: Uuid = Uuid::from_u128(u128::MAX - 3);
pub const REQUEST_SEARCH: Uuid = Uuid::from_u128(u128::MAX - 4);
pub const ACCESS_QUERY: Uuid = Uuid::from_u128(u128::MAX - 5);
pub const TRIAL: Uuid = Uuid::from_u128(u128::MAX - 6);

/// A request to a node got no response. The node may still have executed it, unless the variant's message rules that out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NodeRequestError {
    #[error(
        "the node has no session with the leader, so nothing was sent: `nodes show` says when it was last seen"
    )]
    NoSession,
    #[error("the node is busy: try again in a few seconds")]
    Busy,
    #[error("the session with the node ended before its answer: it may or may not have done it")]
    SessionEnded,
    #[error(
        "the node did not answer within {0} s: it may or may not have done it. If it runs an older version, upgrade it"
    )]
    TimedOut(u64),
    #[error("{0}: the node was not asked, or its answer is lost")]
    Leader(String),
}

/// The wire format of a request between managers.
#[derive(Serialize, Deserialize)]
pub struct RelayRequest {
    /// A node's id, or one of the constants above.
    pub subject: Uuid,
    pub payload: Vec<u8>,
    pub timeout_ms: u64,
}

pub type RelayResponse = Result<Vec<u8>, NodeRequestError>;

impl RelayRequest {
    pub fn new(subject: Uuid, payload: Vec<u8>, timeout: Duration) -> Self {
        Self {
            subject,
            payload,
            timeout_ms: timeout.as_millis() as u64,
        }
    }

    /// Sends the request to the leader and waits up to `timeout` for its response.
    pub async fn send(&self, group: &GroupHandle, timeout: Duration) -> RelayResponse {
        let body = postcard::to_vec(self).map_err(codec_error)?;
        let response = group
            .relay(body, timeout)
            .await
            .map_err(|error| match error {
                RelayError::NoLeader => NodeRequestError::Leader(error.to_string()),
                RelayError::NoResponse(reason) => NodeRequestError::Leader(reason),
            })?;
        postcard::from_bytes(&response).map_err(codec_error)?
    }
}

fn codec_error(error: impl std::error::Error) -> NodeRequestError {
    NodeRequestError::Leader(error.to_string())
}

/// Sends a request to the leader. `None` if there is no leader, it does not respond, or its release does not know the subject.
pub async fn call_leader(
    group: &GroupHandle,
    subject: Uuid,
    payload: Vec<u8>,
    timeout: Duration,
) -> Option<Vec<u8>> {
    let relayed = RelayRequest::new(subject, payload, timeout);
    relayed.send(group, timeout).await.ok()
}

/// Requests a licence verification from another manager, which need not be the leader. Returns `None` in the same cases as
/// [`call_leader`].
pub async fn request_license_vote(
    group: &GroupHandle,
    manager: ManagerId,
    license: Vec<u8>,
    timeout: Duration,
) -> Option<Vec<u8>> {
    let body = postcard::to_vec(&RelayRequest::new(LICENSE_VOTE, license, timeout)).ok()?;
    let response = group.relay_to_member(manager, body, timeout).await?;
    postcard::from_bytes::<RelayResponse>(&response).ok()?.ok()
}

/// Builds the error for a request that cannot be decoded.
pub fn decode_error(reason: impl std::fmt::Display) -> NodeRequestError {
    NodeRequestError::Leader(format!("the question is unreadable: {reason}"))
}
