//! Spawns one KrakenD process, captures its output, and stops it.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::process::Child;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::binary::{KrakendBinary, scrubbed_command};
use super::log::{ProcessOutputTail, capture_output};
use super::orphans;
use crate::disk::run_blocking;
use crate::runtime::process::with_huge_pages;

const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A running KrakenD process. [`GatewayProcess::stop`] stops it gracefully. Dropping it, or cancelling the token it was started
/// with, kills it.
#[derive(Debug)]
pub(crate) struct GatewayProcess {
    pub(crate) pid: u32,
    pub(crate) output: ProcessOutputTail,
    readers: TaskTracker,
    exited: watch::Receiver<Option<Option<ExitStatus>>>,
    stop_signals: mpsc::Sender<StopSignal>,
}

#[derive(Debug, Clone, Copy)]
enum StopSignal {
    Terminate,
    Kill,
}

impl GatewayProcess {
    /// Writes `rendered` to `file` and runs KrakenD with it on `port`. The file and the process record are removed when the
    /// process exits.
    pub(crate) fn spawn(
        binary: &KrakendBinary,
        file: &Path,
        rendered: &[u8],
        port: u16,
        output: ProcessOutputTail,
        cancel: CancellationToken,
    ) -> std::io::Result<Self> {
        write_private(file, rendered)?;
        let mut command = scrubbed_command(&binary.path);
        command
            .arg("run")
            .arg("-c")
            .arg(file)
            .arg("-p")
            .arg(port.to_string());
        // Use a separate process group, so that Ctrl-C does not stop KrakenD before the front proxy has closed.
        command.process_group(0);
        let mut child = with_huge_pages(|| command.spawn())?;
        let pid = child.id().unwrap_or_default();
        let record = orphans::record(file, pid, &binary.path)?;
        let readers = TaskTracker::new();
        if let Some(out) = child.stdout.take() {
            readers.spawn(capture_output(out, pid, output.clone()));
        }
        if let Some(err) = child.stderr.take() {
            readers.spawn(capture_output(err, pid, output.clone()));
        }
        readers.close();
        let (stop_signals, stop_receiver) = mpsc::channel(4);
        let (exit, exited) = watch::channel(None);
        let files = vec![file.to_path_buf(), record];
        tokio::spawn(manage_child(child, stop_receiver, exit, cancel, files));
        Ok(Self {
            pid,
            output,
            readers,
            exited,
            stop_signals,
        })
    }

    /// Whether the process has exited.
    pub(crate) fn has_exited(&self) -> bool {
        self.exited.borrow().is_some()
    }

    /// Waits for the process to exit. Returns `None` if the exit status is unavailable.
    pub(crate) async fn wait(&self) -> Option<ExitStatus> {
        let mut exited = self.exited.clone();
        let status = exited.wait_for(Option::is_some).await;
        status.ok().and_then(|s| *s).flatten()
    }

    /// Waits for the process to exit and for its remaining output. The second wait is bounded, because the process's children may
    /// hold the pipe open.
    pub(crate) async fn wait_for_output(&self) -> Option<ExitStatus> {
        let status = self.wait().await;
        let _result = tokio::time::timeout(OUTPUT_DRAIN_TIMEOUT, self.readers.wait()).await;
        status
    }

    /// Sends SIGTERM, and SIGKILL after `timeout`, because KrakenD ignores a second SIGTERM.
    pub(crate) async fn stop(&self, timeout: Duration) {
        // A closed queue means the process is gone already.
        let _result = self.stop_signals.send(StopSignal::Terminate).await;
        if tokio::time::timeout(timeout, self.wait()).await.is_err() {
            tracing::warn!(target: "gateway", pid = self.pid, limit_ms = timeout.as_millis() as u64,
                "the gateway did not exit on SIGTERM; killing it");
            self.kill().await;
        }
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub(crate) async fn kill(&self) {
        let _result = self.stop_signals.send(StopSignal::Kill).await;
        self.wait().await;
    }
}

/// Owns, signals and reaps the child. Only this task can be sure that the process id has not been reused.
async fn manage_child(
    mut child: Child,
    mut stop_signals: mpsc::Receiver<StopSignal>,
    exit: watch::Sender<Option<Option<ExitStatus>>>,
    cancel: CancellationToken,
    files: Vec<PathBuf>,
) {
    let mut is_attached = true;
    let status = loop {
        let stop_signal = tokio::select! {
            status = child.wait() => break status.ok(),
            stop_signal = stop_signals.recv(), if is_attached => stop_signal,
            () = cancel.cancelled(), if is_attached => None,
        };
        match stop_signal {
            Some(StopSignal::Terminate) => signal(&child, Signal::SIGTERM),
            Some(StopSignal::Kill) => signal(&child, Signal::SIGKILL),
            // The handle was dropped, or the token was cancelled.
            None => {
                is_attached = false;
                signal(&child, Signal::SIGKILL);
            }
        }
    };
    for file in files {
        if let Err(error) = run_blocking(|| std::fs::remove_file(&file)) {
            tracing::debug!(file = %file.display(), %error, "a gateway's file was already gone");
        }
    }
    exit.send_replace(Some(status));
}

/// Signals the child's whole process group, because KrakenD may be started by a wrapper script.
fn signal(child: &Child, signal: Signal) {
    let Some(pid) = child.id().and_then(|p| i32::try_from(p).ok()) else {
        return;
    };
    if let Err(error) = killpg(Pid::from_raw(pid), signal) {
        tracing::warn!(target: "gateway", pid, %error, "cannot signal the gateway");
    }
}

/// Writes a file that only its owner can read, because configurations hold secrets.
pub(crate) fn write_private(file: &Path, bytes: &[u8]) -> std::io::Result<()> {
    run_blocking(|| {
        let mut options = OpenOptions::new();
        let mut handle = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(file)?;
        handle.write_all(bytes)
    })
}
