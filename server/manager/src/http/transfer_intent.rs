//! Whom a transfer of the leadership goes to, noted under the caller's Idempotency-Key before anything moves.
//!
//! The lead moves first, and the entry that tells of it comes after: a manager may die in between. Without the note a retry
//! would choose anew, and take the lead from whoever was just given it.

use std::time::Instant;

use krakend_domain::{ClusterState, Command, CommandError, Digest, EventKind};
use krakend_raft::{MemberStatus, ProposeError};
use sha2::Digest as _;
use uuid::Uuid;

use super::{ApiContext, problem::ApiError};

/// A transfer that was begun with the same key, and not told of.
pub struct TransferIntent {
    pub to: MemberStatus,
    /// It came to lead since.
    pub has_led: bool,
}

/// Beside the key itself, and none that a caller can send.
fn intent_key(key: &str) -> String {
    format!("{key}\nleadership")
}

fn digest(id: Uuid) -> Digest {
    Digest(sha2::Sha256::digest(id.as_bytes()).into())
}

/// What an attempt before this one had in mind. One whose choice is no member any more counts as none.
///
/// # Errors
/// The group cannot say at the moment.
pub async fn find(
    api: &ApiContext,
    key: &str,
    deadline: Instant,
) -> Result<Option<TransferIntent>, ApiError> {
    let view = api.group.linearizable(deadline).await?;
    let Some(recorded) = view.state.idempotency_record(&intent_key(key)) else {
        return Ok(None);
    };
    let members = api.group.status().members;
    let to = members
        .into_iter()
        .find(|it| digest(it.id) == recorded.request);
    Ok(to.map(|to| TransferIntent {
        has_led: view.leader == Some(to.id) || has_led_since(&view.state, recorded.index, to.id),
        to,
    }))
}

/// Notes the choice. An entry without an effect of its own carries it.
///
/// # Errors
/// As any write; then nothing may move.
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
        // Of an attempt at the same time, or of one whose choice has left the group.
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
