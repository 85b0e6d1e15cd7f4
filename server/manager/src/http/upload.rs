//! Uploads documents that are too large for one log entry. They are proposed in chunks and then published by a single entry.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use krakend_domain::{
    Command, Digest, ROLLOUT_LEVEL, RolloutOptions, UploadChunk, VersionPublication,
};
use uuid::Uuid;

use super::{ApiContext, middleware::deadline, problem::ApiError};

const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of chunks that are proposed concurrently.
const MAX_CHUNKS_IN_FLIGHT: usize = 4;

/// A publication that is ready to be proposed, and the upload to discard if it is rejected.
pub struct PreparedPublication {
    pub command: Command,
    upload: Option<Uuid>,
}

/// Builds the publish command, first uploading the body in chunks if it does not fit into one log entry.
pub async fn prepare(
    api: &ApiContext,
    publication: VersionPublication,
) -> Result<PreparedPublication, ApiError> {
    if publication.body.len() <= UploadChunk::MAX_BYTES {
        return Ok(PreparedPublication {
            command: Command::Publish(publication),
            upload: None,
        });
    }
    // Boxed because this future is large and rarely needed.
    let upload = Box::pin(upload_chunks(api, publication.body.clone())).await?;
    let publication = VersionPublication {
        body: Bytes::new(),
        ..publication
    };
    Ok(PreparedPublication {
        command: Command::PublishUpload {
            upload,
            publication,
        },
        upload: Some(upload),
    })
}

/// Proposes the body in chunks and returns the upload's id.
pub async fn upload_chunks(api: &ApiContext, body: Bytes) -> Result<Uuid, ApiError> {
    let upload = Uuid::new_v4();
    let parts = u32::try_from(body.len().div_ceil(UploadChunk::MAX_BYTES)).unwrap_or(u32::MAX);
    let proposals = (0..parts).map(|part| {
        let start = part as usize * UploadChunk::MAX_BYTES;
        let end = body.len().min(start + UploadChunk::MAX_BYTES);
        let chunk = UploadChunk {
            upload,
            part,
            parts,
            bytes: body.slice(start..end),
        };
        // The iterator is lazy, so the deadline is computed only when this chunk is about to be sent.
        let deadline = deadline::for_next_step();
        api.group.propose(Command::UploadChunk(chunk), deadline)
    });
    let uploaded = stream::iter(proposals)
        .buffer_unordered(MAX_CHUNKS_IN_FLIGHT)
        .try_for_each(|_| std::future::ready(Ok(())));
    if let Err(error) = uploaded.await {
        discard(api, Some(upload)).await;
        return Err(error.into());
    }
    // Renew the deadline for the entry that publishes the upload.
    deadline::for_next_step();
    Ok(upload)
}

impl PreparedPublication {
    /// Adds the author's rollout options to the command. A group below the feature level for rollouts has no policies or freezes,
    /// so there only a request for stages is passed on, and is then rejected.
    pub fn with_rollout_options(
        mut self,
        api: &ApiContext,
        mut options: RolloutOptions,
        files: Option<Vec<Digest>>,
    ) -> Self {
        options.needs_preparing = files.is_some();
        let level = api.group.inspect(|state| state.meta().feature_level);
        let needs_options = options.wants_stages()
            || (options != RolloutOptions::default() && level >= ROLLOUT_LEVEL);
        if let Some(publication) = self.command.publication().filter(|_| needs_options) {
            self.command = Command::PublishWith {
                publication: publication.clone(),
                upload: self.upload,
                options: Box::new(options),
                files,
            };
        }
        self
    }

    /// The upload's id, to pass to [`discard`].
    pub fn upload(&self) -> Option<Uuid> {
        self.upload
    }
}

/// Discards the chunks of an unused upload in the background, so that the response is not delayed. If that fails, or too many
/// discards are pending, the chunks expire later.
pub async fn discard(api: &ApiContext, upload: Option<Uuid>) {
    let Some(upload) = upload else { return };
    let Some(permit) = api.shared.discards.try_acquire() else {
        return;
    };
    let group = api.group.clone();
    tokio::spawn(async move {
        let _permit = permit;
        let deadline = Instant::now() + DISCARD_TIMEOUT;
        let dropped = group.propose(Command::DropUpload { upload }, deadline);
        if let Err(error) = dropped.await {
            tracing::debug!("the pieces of a document stay until they run out: {error}");
        }
    });
}
