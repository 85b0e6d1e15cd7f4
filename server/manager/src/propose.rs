//! Proposals that a manager makes itself, and what they have in common with those made for an API caller.

use std::time::{Duration, Instant};

use bytes::Bytes;
use krakend_domain::{Command, CommandOutput, UploadChunk};
use krakend_raft::{AppliedProposal, GroupHandle, ProposeError};
use uuid::Uuid;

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

impl AsRef<CommandOutput> for CommittedWrite {
    fn as_ref(&self) -> &CommandOutput {
        &self.output
    }
}

/// The commands that upload a body which is too large for one log entry.
pub fn upload_chunks(upload: Uuid, body: Bytes) -> impl Iterator<Item = Command> {
    let parts = u32::try_from(body.len().div_ceil(UploadChunk::MAX_BYTES)).unwrap_or(u32::MAX);
    (0..parts).map(move |part| {
        let start = part as usize * UploadChunk::MAX_BYTES;
        let end = body.len().min(start + UploadChunk::MAX_BYTES);
        Command::UploadChunk(UploadChunk {
            upload,
            part,
            parts,
            bytes: body.slice(start..end),
        })
    })
}
