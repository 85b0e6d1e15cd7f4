//! Receives a snapshot from another manager and writes it to disk.

use std::pin::pin;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use krakend_storage::{LogPosition, SnapshotError, SnapshotFile, SnapshotFiles};
use tonic::Status;

use crate::rt;

/// Writes a snapshot as it arrives from another manager. The file is durable and verified on return.
///
/// The writes run on blocking threads, and the next chunk is read only after the previous one is written. Buffering is therefore
/// limited to the connection's flow-control window, and a slow disk applies backpressure to the sender.
pub(crate) async fn receive_snapshot(
    files: &SnapshotFiles,
    position: LogPosition,
    chunks: impl Stream<Item = Result<Bytes, Status>>,
) -> Result<SnapshotFile, Status> {
    let mut chunks = pin!(chunks);
    let target = files.clone();
    let mut incoming = run_blocking(move || target.receive()).await?;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk?;
        incoming = run_blocking(move || {
            incoming.write(&chunk)?;
            Ok(incoming)
        })
        .await?;
    }
    let files = files.clone();
    run_blocking(move || files.accept(incoming, position)).await
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, Status> {
    let result = rt::spawn_blocking(work).await;
    let result = result.map_err(|error| Status::internal(error.to_string()))?;
    result.map_err(|error| Status::internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use futures::stream;

    use super::*;

    fn bytes_in(dir: &Path) -> u64 {
        let entries = fs::read_dir(dir).expect("a directory");
        let sizes = entries.map(|it| it.and_then(|it| it.metadata()).expect("a file").len());
        sizes.sum()
    }

    #[tokio::test]
    async fn a_piece_is_taken_when_the_one_before_it_is_written() {
        let dir = tempfile::tempdir().expect("a directory");
        let [from, to] = ["from", "to"].map(|it| dir.path().join(it));
        let records = (0..200_u8).map(|n| (vec![n], vec![n; 50]));
        let position = LogPosition { term: 1, index: 7 };
        let source = SnapshotFiles::open(&from).expect("opened");
        let sent = source.write(position, b"meta", records).expect("written");
        let content = fs::read(&sent.path).expect("readable");

        let files = SnapshotFiles::open(&to).expect("opened");
        let mut consumed = 0;
        let chunks = content.chunks(100).map(|chunk| {
            assert_eq!(bytes_in(&to), consumed);
            consumed += chunk.len() as u64;
            Ok(Bytes::copy_from_slice(chunk))
        });
        let received = receive_snapshot(&files, position, stream::iter(chunks)).await;
        let received = received.expect("whole");
        assert_eq!(fs::read(received.path).expect("readable"), content);

        let half = Bytes::copy_from_slice(&content[..content.len() / 2]);
        let broken = [Ok(half), Err(Status::unavailable("the sender is gone"))];
        let next = LogPosition { term: 1, index: 8 };
        let received = receive_snapshot(&files, next, stream::iter(broken)).await;
        received.expect_err("it broke off");
        assert_eq!(bytes_in(&to), content.len() as u64, "nothing of it stays");
    }
}
