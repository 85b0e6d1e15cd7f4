//! Fetches a snapshot from another manager when neither the local state nor a local snapshot reaches the start of the log. The
//! log and vote are intact, so the manager keeps its id, but the purged entries are no longer covered by anything on its disk.

use std::time::Duration;

use krakend_proto::manager::{Reply, manager_peer_client::ManagerPeerClient};
use krakend_storage::{LogPosition, SnapshotFile, SnapshotFiles};
use tokio::io::AsyncReadExt;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_stream::{StreamExt, wrappers::ReceiverStream};
use tonic::Status;

use super::GroupInner;
use crate::{
    codec,
    network::{
        CHUNK_BYTES, FetchSnapshotRequest, LocalManager, MAX_MESSAGE_BYTES, PeerDialer, envelope,
        receive_snapshot,
    },
    rt,
    store::{LogStore, build_snapshot},
};

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout of one attempt. It is generous because a large state takes long to transfer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(600);
/// Only one in this many failed attempts is logged.
const ATTEMPTS_PER_LOG_LINE: u32 = 5;
/// Maximum number of snapshot chunks that are queued for sending.
const MAX_QUEUED_CHUNKS: usize = 4;

/// Fetches a snapshot that includes entry `min_index` from any of `peers`, retrying until one provides it.
pub(super) async fn fetch(
    dialer: &PeerDialer,
    local: &LocalManager,
    files: &SnapshotFiles,
    peers: &[String],
    min_index: u64,
) -> SnapshotFile {
    let mut attempts = 0u32;
    loop {
        let mut reasons = Vec::new();
        for address in peers {
            let attempt = fetch_from(dialer, local, files, address, min_index);
            match rt::timeout(ATTEMPT_TIMEOUT, attempt).await {
                Ok(Ok(file)) => {
                    tracing::info!(
                        index = file.position.index,
                        bytes = file.bytes,
                        "fetched a snapshot from {address}"
                    );
                    return file;
                }
                Ok(Err(reason)) => reasons.push(format!("{address}: {reason}")),
                Err(_) => reasons.push(format!("{address}: it took more than {ATTEMPT_TIMEOUT:?}")),
            }
        }
        if attempts.is_multiple_of(ATTEMPTS_PER_LOG_LINE) {
            tracing::error!(
                ?reasons,
                "neither state nor snapshot reaches the start of the log (entry {min_index}): waiting for a snapshot from another manager"
            );
        }
        attempts = attempts.wrapping_add(1);
        rt::sleep(RETRY_DELAY).await;
    }
}

async fn fetch_from(
    dialer: &PeerDialer,
    local: &LocalManager,
    files: &SnapshotFiles,
    address: &str,
    min_index: u64,
) -> Result<SnapshotFile, String> {
    let to_message = |error: &dyn std::fmt::Display| error.to_string();
    let channel = dialer
        .connect(address)
        .await
        .map_err(|it| to_message(&it))?;
    let mut client = ManagerPeerClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let request = envelope(local.handshake(None), &FetchSnapshotRequest { min_index })
        .map_err(|it| to_message(&it))?;
    let status_message = |status: Status| status.message().to_owned();
    let mut chunks = client
        .fetch_snapshot(request)
        .await
        .map_err(status_message)?
        .into_inner();
    let head = chunks
        .message()
        .await
        .map_err(status_message)?
        .ok_or("no answer")?;
    let meta = codec::decode_snapshot_meta(&head.payload).map_err(|it| to_message(&it))?;
    let position = meta.last_log_id.as_ref().map(codec::position);
    let position = position
        .filter(|it| it.index >= min_index)
        .ok_or("its snapshot is too old")?;
    let chunks = chunks.map(|chunk| chunk.map(|it| it.payload));
    let received = receive_snapshot(files, position, chunks).await;
    received.map_err(status_message)
}

/// Truncates the log after its committed entries if it conflicts with the snapshot's last entry. The removed entries were written
/// by a deposed leader and were never acknowledged.
pub(super) async fn truncate_conflicts(
    log: &LogStore,
    snapshot: LogPosition,
) -> Result<(), krakend_storage::LogStoreError> {
    let entries = log.read(snapshot.index, snapshot.index + 1, 0).await?;
    if entries
        .first()
        .is_some_and(|entry| entry.position != snapshot)
    {
        let summary = log.summary().await?;
        log.truncate_after(summary.committed.max(summary.purged))
            .await?;
    }
    Ok(())
}

impl GroupInner {
    /// Streams the newest snapshot to a peer, or builds a new one if the newest does not include the requested entry.
    pub(crate) async fn handle_fetch(
        &self,
        request: FetchSnapshotRequest,
    ) -> Result<ReceiverStream<Result<Reply, Status>>, Status> {
        let internal = |error: &dyn std::fmt::Display| Status::internal(error.to_string());
        if self.is_quarantined() {
            return Err(Status::failed_precondition(
                "the state of this manager differs from the majority's",
            ));
        }
        let permit = self
            .fetch_permits
            .clone()
            .try_acquire_owned()
            .map_err(|_| Status::unavailable("a snapshot is being sent to another manager"))?;
        let (files, shared) = (self.files.clone(), self.shared.clone());
        let space_error = self.snapshot_space_error();
        let find_or_build = move || {
            if let Some(newest) = files.newest_verified(drop)?
                && newest.position.index >= request.min_index
            {
                return Ok(Some(newest));
            }
            let state = shared.read().clone();
            let applied = state.last_applied.map_or(0, |it| it.index);
            if applied < request.min_index {
                return Ok(None);
            }
            if let Some(reason) = space_error {
                return Err(std::io::Error::other(reason));
            }
            build_snapshot(&state, &files).map(|it| Some(it.snapshot))
        };
        let result: std::io::Result<Option<SnapshotFile>> = rt::spawn_blocking(find_or_build)
            .await
            .map_err(|it| internal(&it))?;
        let file = result.map_err(|it| internal(&it))?.ok_or_else(|| {
            Status::failed_precondition(format!(
                "this manager has not applied entry {} either",
                request.min_index
            ))
        })?;
        stream_snapshot(file, permit)
            .await
            .map_err(|it| internal(&it))
    }
}

/// Streams the file in chunks, as fast as the peer reads them. Holds `permit` until the transfer ends, at most for
/// `ATTEMPT_TIMEOUT`.
async fn stream_snapshot(
    file: SnapshotFile,
    permit: OwnedSemaphorePermit,
) -> std::io::Result<ReceiverStream<Result<Reply, Status>>> {
    let meta = krakend_storage::SnapshotReader::open(&file.path)?
        .meta()
        .to_vec();
    let content = rt::File::open(&file.path).await?;
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
    rt::spawn(async move {
        let _permit = permit;
        // After this timeout the peer has abandoned the attempt anyway.
        let _ = rt::timeout(ATTEMPT_TIMEOUT, send_chunks(meta, content, sender)).await;
    });
    Ok(ReceiverStream::new(receiver))
}

async fn send_chunks(
    meta: Vec<u8>,
    mut content: rt::File,
    sender: mpsc::Sender<Result<Reply, Status>>,
) {
    let mut payload = meta;
    loop {
        let chunk = Reply {
            payload: std::mem::take(&mut payload).into(),
            ..Reply::default()
        };
        if sender.send(Ok(chunk)).await.is_err() {
            return;
        }
        let chunk = (&mut content).take(CHUNK_BYTES as u64);
        match { chunk }.read_to_end(&mut payload).await {
            Ok(0) => return,
            Ok(_) => {}
            Err(error) => {
                return drop(sender.send(Err(Status::internal(error.to_string()))).await);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_permit_is_held_until_the_peer_has_the_snapshot_or_disconnects() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = SnapshotFiles::open(dir.path()).expect("opened");
        // Incompressible data that is larger than the send queue.
        let mut seed = 1u64;
        let mut noise = || {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 56) as u8
        };
        let records = (0..2 * MAX_QUEUED_CHUNKS as u8).map(|key| {
            let value = (0..CHUNK_BYTES).map(|_| noise()).collect();
            (vec![key], value)
        });
        let position = LogPosition { term: 1, index: 1 };
        let file = files.write(position, b"meta", records).expect("written");
        let permits = Arc::new(Semaphore::new(1));
        let permit = permits.clone().try_acquire_owned().expect("free");
        let chunks = stream_snapshot(file, permit).await.expect("begun");
        rt::sleep(Duration::from_millis(200)).await;
        assert!(permits.try_acquire().is_err(), "nobody has read it yet");
        drop(chunks);
        let next = rt::timeout(Duration::from_secs(10), permits.acquire()).await;
        assert!(next.is_ok(), "the next one gets its turn");
    }
}
