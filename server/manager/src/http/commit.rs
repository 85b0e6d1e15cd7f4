//! Commits edits, and commands of any size, as one write.

use axum::http::StatusCode;
use krakend_domain::{Command, CommandOutput, EditBatch, UploadChunk};
use krakend_raft::{MAX_COMMAND_BYTES, StateView};

use super::{
    problem::ApiError,
    resource::WriteRequest,
    server::workers::run_blocking,
    upload,
    write::{self, CommittedWrite, WriteError},
};

/// Leaves room for the wrappers that describe the request.
const MAX_INLINE_BYTES: usize = MAX_COMMAND_BYTES - (64 << 10);
const MAX_STAGED_BYTES: usize = UploadChunk::MAX_PARTS as usize * UploadChunk::MAX_BYTES;

impl WriteRequest {
    /// Proposes a command. One that is too large for a log entry is uploaded first.
    pub async fn commit(
        &self,
        fingerprint: &[&[u8]],
        command: Command,
    ) -> Result<CommittedWrite, WriteError> {
        let Self {
            api,
            caller,
            headers,
        } = self;
        let bytes = postcard::to_vec(&command).unwrap_or_default();
        if bytes.len() <= MAX_INLINE_BYTES {
            return write::submit(api, caller, headers, fingerprint, command).await;
        }
        if bytes.len() > MAX_STAGED_BYTES {
            let detail = format!(
                "the changes take {} bytes, and one write holds {MAX_STAGED_BYTES}: make them in several parts",
                bytes.len()
            );
            return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", detail).into());
        }
        let upload = upload::upload_chunks(api, bytes.into()).await?;
        let written = write::submit(
            api,
            caller,
            headers,
            fingerprint,
            Command::Staged { upload },
        )
        .await;
        if !written.as_ref().is_ok_and(|written| !written.replayed) {
            upload::discard(api, Some(upload));
        }
        written
    }

    /// Commits edits that were planned with `view`.
    pub async fn commit_edits(
        &self,
        view: &StateView,
        fingerprint: &[&[u8]],
        batch: EditBatch,
    ) -> Result<CommittedWrite, WriteError> {
        if batch.needs_released_edits(&view.state) {
            return self.commit_one_by_one(view, fingerprint, batch).await;
        }
        self.commit(fingerprint, Command::Apply(Box::new(batch)))
            .await
    }

    /// For feature level 14.
    async fn commit_one_by_one(
        &self,
        view: &StateView,
        fingerprint: &[&[u8]],
        batch: EditBatch,
    ) -> Result<CommittedWrite, WriteError> {
        let mut headers = self.headers.clone();
        let edits = if batch.edits.len() > 1 {
            // A key stands for one write.
            headers.remove("idempotency-key");
            let state = view.state.clone();
            run_blocking(move || batch.released_edits(&state)).await?
        } else {
            batch.released_edits(&view.state)
        };
        let edits = edits.map_err(WriteError::Rejected)?;
        let total = edits.len();
        let mut written = CommittedWrite {
            index: view.applied_index,
            output: CommandOutput::Unchanged,
            replayed: false,
        };
        for (done, edit) in edits.into_iter().enumerate() {
            let submission = write::submit_if(
                &self.api,
                &self.caller,
                &headers,
                fingerprint,
                edit.precondition,
                edit.command,
            );
            written = match submission.await {
                Ok(written) => written,
                Err(error) if done == 0 => return Err(error),
                Err(error) => {
                    let mut error = ApiError::from(error);
                    error.0.detail += &format!(
                        " ({done} of {total} changes are made: repeat the request for the rest. After `feature-level raise`, all are made or none)"
                    );
                    return Err(error.into());
                }
            };
        }
        Ok(written)
    }
}
