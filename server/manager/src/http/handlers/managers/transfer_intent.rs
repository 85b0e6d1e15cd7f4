//! Records the target of a leadership transfer under the caller's Idempotency-Key before the transfer starts.
//!
//! Leadership moves first and the entry that reports it is written afterwards, so a manager may crash in between. Without the
//! recorded intent, a retry would choose another target and depose the new leader.

use std::time::Instant;

use krakend_domain::{ClusterState, Command, CommandError, Digest, EventKind};
use krakend_raft::{MemberStatus, ProposeError};
use sha2::Digest as _;
use uuid::Uuid;

use crate::http::{ApiContext, problem::ApiError};

/// A leadership transfer that was started with the same idempotency key, but whose result was not recorded.
pub struct PendingLeadershipTransfer {
    pub to: MemberStatus,
    /// Whether the target has been the leader since the transfer started.
    pub has_led: bool,
}

/// The key under which the intent is stored. It contains a newline, so it cannot collide with a key that a caller sends.
fn intent_key(key: &str) -> String {
    format!("{key}\nleadership")
}

fn digest(id: Uuid) -> Digest {
    Digest(sha2::Sha256::digest(id.as_bytes()).into())
}

/// Finds the target that an earlier attempt chose. Returns `None` if there is none, or if it is no longer a member.
///
/// # Errors
/// Fails if the linearizable read fails.
pub async fn find(
    api: &ApiContext,
    key: &str,
    deadline: Instant,
) -> Result<Option<PendingLeadershipTransfer>, ApiError> {
    let view = api.group.linearizable(deadline).await?;
    let Some(recorded) = view.state.idempotency_record(&intent_key(key)) else {
        return Ok(None);
    };
    let members = api.group.status().members;
    let to = members
        .into_iter()
        .find(|it| digest(it.id) == recorded.request);
    Ok(to.map(|to| PendingLeadershipTransfer {
        has_led: view.leader == Some(to.id) || has_led_since(&view.state, recorded.index, to.id),
        to,
    }))
}

/// Records the chosen target, using a log entry that has no other effect.
///
/// # Errors
/// Fails like any write, in which case the transfer must not start.
pub async fn record(
    api: &ApiContext,
    key: &str,
    to: Uuid,
    deadline: Instant,
) -> Result<(), ApiError> {
    let command = Command::Idempotent {
        key: intent_key(key),
        request: digest(to),
        command: Box::new(Command::Tick),
    };
    match api.group.propose(command, deadline).await {
        // The key was used by a concurrent attempt, or by one whose target has left the group.
        Err(ProposeError::Rejected {
            rejected: CommandError::IdempotencyKeyReused { .. },
            ..
        }) => Ok(()),
        recorded => Ok(recorded.map(drop)?),
    }
}

fn has_led_since(state: &ClusterState, index: u64, id: Uuid) -> bool {
    let mut events = state.events_after((index, u32::MAX));
    events.any(|it| it.kind == EventKind::LeaderElected && it.subject_id == Some(id))
}
