//! Documents that are too large for one log entry: proposed in pieces, then published by one entry.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use krakend_domain::{
    Command, Digest, ROLLOUT_LEVEL, RolloutOptions, UploadChunk, VersionPublication,
};
use uuid::Uuid;

use super::{ApiContext, deadline, problem::ApiError};

const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);
/// Pieces on their way at the same time.
const MAX_CHUNKS_IN_FLIGHT: usize = 4;

/// A publication ready to be proposed, and what has to be forgotten when it is not taken.
pub struct PreparedPublication {
    pub command: Command,
    upload: Option<Uuid>,
}

/// Stages the body in pieces where it is too large for the entry itself.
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
    // In a box of its own: it is large, and seldom needed.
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

/// Proposes the pieces of a body, and gives their upload.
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
        // Asked when there is a place for the piece.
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
    // For the entry that publishes.
    deadline::for_next_step();
    Ok(upload)
}

impl PreparedPublication {
    /// With its author's word on the rollout. A group below that feature level has neither policies nor freezes, so only a wish for
    /// stages matters there, and is refused.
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

    /// The upload, for [`discard`].
    pub fn upload(&self) -> Option<Uuid> {
        self.upload
    }
}

/// Forgets what was staged for a publication that was not taken, while the caller has its answer already. Where that fails,
/// or too many wait for it, time does it.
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
