//! Questions from one manager to another, mostly to the leader, which has the nodes' sessions. `app/relayed.rs` answers them.

use std::time::Duration;

use krakend_domain::ManagerId;
use krakend_raft::{GroupHandle, RelayError};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// What is left for the way between two managers.
pub const ON_THE_WAY: Duration = Duration::from_secs(1);

/// Ids that are no node's: what the manager itself is asked. An earlier version knows no such node, and says so.
pub const FIGURES: Uuid = Uuid::nil();
pub const LAST_MINUTES: Uuid = Uuid::max();
pub const KNOWN: Uuid = Uuid::from_u128(u128::MAX - 1);
pub const VOTE: Uuid = Uuid::from_u128(u128::MAX - 2);
pub const CANDIDATE: Uuid = Uuid::from_u128(u128::MAX - 3);

/// A node gave no answer. Whether it did something is known for those only that say so.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AskNodeError {
    #[error(
        "the node has no session with the leader, so nothing was sent: `nodes show` says when it was last seen"
    )]
    NoSession,
    #[error("the node is busy: try again in a few seconds")]
    Busy,
    #[error("the session with the node ended before its answer: it may or may not have done it")]
    Ended,
    #[error(
        "the node did not answer within {0} s: it may or may not have done it. If it runs an older version, upgrade it"
    )]
    Late(u64),
    #[error("{0}: the node was not asked, or its answer is lost")]
    Leader(String),
}

/// A question as it travels.
#[derive(Serialize, Deserialize)]
pub struct Relayed {
    /// A node's id, or one of the constants above.
    pub subject: Uuid,
    pub question: Vec<u8>,
    pub within_ms: u64,
}

pub type RelayedAnswer = Result<Vec<u8>, AskNodeError>;

impl Relayed {
    pub fn new(subject: Uuid, question: Vec<u8>, within: Duration) -> Self {
        Self {
            subject,
            question,
            within_ms: within.as_millis() as u64,
        }
    }

    /// The leader's answer, if it comes in time.
    pub async fn send(&self, group: &GroupHandle, wait: Duration) -> RelayedAnswer {
        let unreadable = |error: postcard::Error| AskNodeError::Leader(error.to_string());
        let body = postcard::to_stdvec(self).map_err(unreadable)?;
        let answer = group.relay(body, wait).await.map_err(|error| match error {
            RelayError::NoLeader => AskNodeError::Leader(error.to_string()),
            RelayError::Unanswered(reason) => AskNodeError::Leader(reason),
        })?;
        postcard::from_bytes(&answer).map_err(unreadable)?
    }
}

/// `None`: there is no leader, it does not answer, or its version does not know the subject.
pub async fn ask_leader(
    group: &GroupHandle,
    subject: Uuid,
    question: Vec<u8>,
    within: Duration,
) -> Option<Vec<u8>> {
    let relayed = Relayed::new(subject, question, within);
    relayed.send(group, within).await.ok()
}

/// Has another manager, whether it leads or not, say what it finds in a licence; `None` as for [`ask_leader`].
pub async fn ask_for_vote(
    group: &GroupHandle,
    manager: ManagerId,
    license: Vec<u8>,
    within: Duration,
) -> Option<Vec<u8>> {
    let body = postcard::to_stdvec(&Relayed::new(VOTE, license, within)).ok()?;
    let answer = group.relay_to_member(manager, body, within).await?;
    postcard::from_bytes::<RelayedAnswer>(&answer).ok()?.ok()
}

/// For a question that cannot be decoded.
pub fn unreadable(why: impl std::fmt::Display) -> AskNodeError {
    AskNodeError::Leader(format!("the question is unreadable: {why}"))
}
