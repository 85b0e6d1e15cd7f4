//! Uploads documents that are too large for one log entry. They are proposed in chunks and then published by a single entry.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use krakend_domain::Command;
use uuid::Uuid;

use super::{ApiContext, middleware::deadline, problem::ApiError};
use crate::propose;

const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of chunks that are proposed concurrently.
const MAX_CHUNKS_IN_FLIGHT: usize = 4;

/// Proposes the body in chunks and returns the upload's id.
pub async fn upload_chunks(api: &ApiContext, body: Bytes) -> Result<Uuid, ApiError> {
    let upload = Uuid::new_v4();
    let proposals = propose::upload_chunks(upload, body).map(|chunk| {
        // The iterator is lazy, so the deadline is computed only when this chunk is about to be sent.
        let deadline = deadline::for_next_step();
        api.group.propose(chunk, deadline)
    });
    let uploaded = stream::iter(proposals)
        .buffer_unordered(MAX_CHUNKS_IN_FLIGHT)
        .try_for_each(|_| std::future::ready(Ok(())));
    if let Err(error) = uploaded.await {
        discard(api, Some(upload));
        return Err(error.into());
    }
    // Renew the deadline for the entry that publishes the upload.
    deadline::for_next_step();
    Ok(upload)
}

/// Discards the chunks of an unused upload in the background, so that the response is not delayed. If that fails, or too many
/// discards are pending, the chunks expire later.
pub fn discard(api: &ApiContext, upload: Option<Uuid>) {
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
