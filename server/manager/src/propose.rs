//! Proposals that a manager makes itself, rather than for an API caller.

use std::time::{Duration, Instant};

use krakend_domain::Command;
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
