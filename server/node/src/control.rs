//! The control socket through which `krakend-node leave` and `krakend-node compare` reach the running node. It is in the data
//! directory, and only its owner may open it. The loopback API stays read-only, because every local user can reach it.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};

use crate::disk;

const SOCKET_FILE: &str = "control.sock";
const LEAVE_COMMAND: &str = "leave";
/// This command is followed by the percentage of requests to compare.
const COMPARE_COMMAND: &str = "compare ";
const MAX_MESSAGE_BYTES: u64 = 1_024;
/// How many control requests may be queued. Further ones are left to the kernel's listen backlog.
const QUEUE_CAPACITY: usize = 4;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A request to leave the cluster permanently. The client waits for the outcome.
pub struct LeaveRequest {
    pub reply: oneshot::Sender<String>,
}

/// A request to compare the embedded gateway's responses with KrakenD's. The results are streamed as lines until the client
/// disconnects.
pub struct CompareRequest {
    /// The percentage of requests to compare.
    pub percent: u8,
    pub lines: mpsc::Sender<String>,
}

/// The receivers for the requests that arrive on the control socket.
pub struct ControlReceivers {
    pub leaves: mpsc::Receiver<LeaveRequest>,
    pub comparisons: mpsc::Receiver<CompareRequest>,
}

struct ControlSenders {
    leaves: mpsc::Sender<LeaveRequest>,
    comparisons: mpsc::Sender<CompareRequest>,
}

/// Creates the channels for control requests.
fn channels() -> (ControlSenders, ControlReceivers) {
    let (leaves, leave_receiver) = mpsc::channel(QUEUE_CAPACITY);
    let (comparisons, compare_receiver) = mpsc::channel(QUEUE_CAPACITY);
    let channels = ControlSenders {
        leaves,
        comparisons,
    };
    let requests = ControlReceivers {
        leaves: leave_receiver,
        comparisons: compare_receiver,
    };
    (channels, requests)
}

/// The node is not running, or does not respond on its control socket.
#[derive(Debug, thiserror::Error)]
pub enum ControlSocketError {
    #[error(
        "no krakend-node runs with the data directory {0} ({1}). A node that was stopped has left already: its seat is \
         free five minutes after its stop, or at once with `krakend-cluster-manager nodes remove NODE`"
    )]
    NotRunning(String, std::io::Error),
    #[error("the node exited without answering: {0}")]
    NoResponse(std::io::Error),
    #[error("the node did not leave within {0:?}")]
    Timeout(Duration),
}

/// Opens the control socket in `directory`. The caller must hold that directory's lock.
pub fn listen(directory: &Path) -> std::io::Result<ControlReceivers> {
    let path = directory.join(SOCKET_FILE);
    disk::remove(&path).map_err(|error| error.source)?;
    let listener = UnixListener::bind(&path)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    let (channels, requests) = channels();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // Connections are served one at a time, so the timeout bounds how long a silent client blocks others.
            let serving = serve(stream, &channels);
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, serving).await;
        }
    });
    Ok(requests)
}

impl ControlReceivers {
    /// Returns receivers that never yield a request, for a node without a control socket.
    pub fn closed() -> Self {
        channels().1
    }
}

async fn serve(stream: UnixStream, channels: &ControlSenders) {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    let reading = (&mut stream)
        .take(MAX_MESSAGE_BYTES)
        .read_line(&mut line)
        .await;
    if reading.is_err() {
        return;
    }
    if let Some(percent) = line.trim().strip_prefix(COMPARE_COMMAND) {
        let (lines, line_receiver) = mpsc::channel(1);
        let percent = percent.parse().unwrap_or(0);
        if (channels
            .comparisons
            .send(CompareRequest { percent, lines })
            .await)
            .is_ok()
        {
            tokio::spawn(write_lines(stream, line_receiver));
        }
        return;
    }
    if line.trim() != LEAVE_COMMAND {
        return;
    }
    let (reply, reply_receiver) = oneshot::channel::<String>();
    if channels.leaves.send(LeaveRequest { reply }).await.is_err() {
        return;
    }
    tokio::spawn(async move {
        if let Ok(text) = reply_receiver.await {
            // Write errors are ignored, because they mean that the client has disconnected.
            let _ = stream.write_all(text.as_bytes()).await;
            let _ = stream.shutdown().await;
        }
    });
}

/// Writes lines to the client until the channel closes or the client disconnects.
async fn write_lines(stream: BufReader<UnixStream>, mut lines: mpsc::Receiver<String>) {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut eof_buffer = [0; 1];
    loop {
        let line = tokio::select! {
            line = lines.recv() => line,
            // The client sends nothing after its command, so a completed read means that it has disconnected.
            _ = reader.read(&mut eof_buffer) => None,
        };
        let Some(line) = line else { return };
        if writer
            .write_all(format!("{line}\n").as_bytes())
            .await
            .is_err()
        {
            return;
        }
    }
}

/// Requests that the node with this data directory compare a percentage of its requests. Returns a reader with one result per
/// line.
pub async fn request_compare(
    directory: &Path,
    percent: u8,
) -> Result<impl AsyncBufRead + Unpin + use<>, ControlSocketError> {
    let not_running =
        |error| ControlSocketError::NotRunning(directory.display().to_string(), error);
    let mut stream = UnixStream::connect(directory.join(SOCKET_FILE))
        .await
        .map_err(not_running)?;
    let command = format!("{COMPARE_COMMAND}{percent}\n");
    let written = stream.write_all(command.as_bytes()).await;
    written.map_err(ControlSocketError::NoResponse)?;
    Ok(BufReader::new(stream))
}

/// Requests that the node with this data directory leave the cluster permanently, and returns its reply.
pub async fn request_leave(
    directory: &Path,
    timeout: Duration,
) -> Result<String, ControlSocketError> {
    let path: PathBuf = directory.join(SOCKET_FILE);
    let not_running =
        |error| ControlSocketError::NotRunning(directory.display().to_string(), error);
    let mut stream = UnixStream::connect(&path).await.map_err(not_running)?;
    let exchange = async {
        stream
            .write_all(format!("{LEAVE_COMMAND}\n").as_bytes())
            .await?;
        let mut text = String::new();
        stream
            .take(MAX_MESSAGE_BYTES)
            .read_to_string(&mut text)
            .await?;
        if text.is_empty() {
            Err(std::io::ErrorKind::UnexpectedEof.into())
        } else {
            Ok(text)
        }
    };
    match tokio::time::timeout(timeout, exchange).await {
        Ok(reply) => reply.map_err(ControlSocketError::NoResponse),
        Err(_) => Err(ControlSocketError::Timeout(timeout)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_leave_is_asked_for_and_answered_and_a_stopped_node_is_named() {
        let dir = tempfile::tempdir().expect("a directory");
        let timeout = Duration::from_secs(10);
        let without_node = request_leave(dir.path(), timeout).await;
        let text = without_node.err().map(|error| error.to_string());
        assert!(text.is_some_and(|text| text.contains("nodes remove")));
        let mut requests = listen(dir.path()).expect("open");
        let mode = std::fs::metadata(dir.path().join(SOCKET_FILE)).expect("there");
        assert_eq!(mode.permissions().mode() & 0o777, 0o600);
        tokio::spawn(async move {
            let request = requests.leaves.recv().await.expect("asked");
            let _ = request.reply.send("left".into());
        });
        let reply = request_leave(dir.path(), timeout).await.expect("answered");
        assert_eq!(reply, "left");
    }
}
