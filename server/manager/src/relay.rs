//! Questions from one manager to another, mostly to the leader, which has the nodes' sessions. `app/relayed.rs` answers them.

use std::time::Duration;

use krakend_domain::ManagerId;
use krakend_raft::{GroupHandle, RelayError};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// What is left for the way between two managers.
pub const TRANSIT_MARGIN: Duration = Duration::from_secs(1);

/// Ids that are no node's: what the manager itself is asked. An earlier version knows no such node, and says so.
pub const GROUP_METRICS: Uuid = Uuid::nil();
pub const LIVE_STATISTICS: Uuid = Uuid::max();
pub const PEER_STATUS: Uuid = Uuid::from_u128(u128::MAX - 1);
pub const LICENSE_VOTE: Uuid = Uuid::from_u128(u128::MAX - 2);
pub const CANDIDATE_CHECK: Uuid = Uuid::from_u128(u128::MAX - 3);

/// A node gave no answer. Whether it did something is known for those only that say so.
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

/// A question as it travels.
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

    /// The leader's answer, if it comes in time.
    pub async fn send(&self, group: &GroupHandle, timeout: Duration) -> RelayResponse {
        let codec_error = |error: postcard::Error| NodeRequestError::Leader(error.to_string());
        let body = postcard::to_stdvec(self).map_err(codec_error)?;
        let response = group
            .relay(body, timeout)
            .await
            .map_err(|error| match error {
                RelayError::NoLeader => NodeRequestError::Leader(error.to_string()),
                RelayError::Unanswered(reason) => NodeRequestError::Leader(reason),
            })?;
        postcard::from_bytes(&response).map_err(codec_error)?
    }
}

/// `None`: there is no leader, it does not answer, or its version does not know the subject.
pub async fn call_leader(
    group: &GroupHandle,
    subject: Uuid,
    payload: Vec<u8>,
    timeout: Duration,
) -> Option<Vec<u8>> {
    let relayed = RelayRequest::new(subject, payload, timeout);
    relayed.send(group, timeout).await.ok()
}

/// Has another manager, whether it leads or not, say what it finds in a licence; `None` as for [`ask_leader`].
pub async fn request_license_vote(
    group: &GroupHandle,
    manager: ManagerId,
    license: Vec<u8>,
    timeout: Duration,
) -> Option<Vec<u8>> {
    let body = postcard::to_stdvec(&RelayRequest::new(LICENSE_VOTE, license, timeout)).ok()?;
    let response = group.relay_to_member(manager, body, timeout).await?;
    postcard::from_bytes::<RelayResponse>(&response).ok()?.ok()
}

/// For a question that cannot be decoded.
pub fn decode_error(reason: impl std::fmt::Display) -> NodeRequestError {
    NodeRequestError::Leader(format!("the question is unreadable: {reason}"))
}
