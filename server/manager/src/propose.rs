//! Proposals that a manager makes itself, and the result of one made for an API caller.

use std::time::{Duration, Instant};

use krakend_domain::{Command, CommandOutput};
use krakend_raft::{AppliedProposal, GroupHandle, ProposeError};

pub const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Proposes with the usual deadline.
pub async fn propose(
    group: &GroupHandle,
    command: Command,
) -> Result<AppliedProposal, ProposeError> {
    group
        .propose(command, Instant::now() + PROPOSE_TIMEOUT)
        .await
}

/// The output of a committed write, and its log index.
#[derive(Debug)]
pub struct CommittedWrite {
    pub index: u64,
    pub output: CommandOutput,
    /// Whether this is the stored result of an earlier request with the same Idempotency-Key.
    pub replayed: bool,
}
