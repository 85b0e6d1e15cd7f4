use std::{
    fs, io,
    path::Path,
    sync::{Arc, Mutex},
    thread::JoinHandle,
    time::Duration,
};

use tokio::sync::{mpsc, oneshot};

use super::{
    DiskFaultInjector, LogPosition, LogRecord, LogSummary, VoteRecord,
    engine::{self, LogEngine},
    shared_log::SharedRaftLog,
    tail,
    thread::{self, LogCommand},
    vote_file, watermark,
    writer::LogWriter,
};
use crate::{DurationHistogram, FileError, HistogramSnapshot, LogStoreError};

/// Calls that may wait for the log thread.
const COMMAND_QUEUE_CAPACITY: usize = 4096;

/// Sizes, in bytes.
#[derive(Clone, Debug)]
pub struct LogSettings {
    /// Entries kept in memory, for followers that are close behind.
    pub cache_bytes: usize,
    /// A log file is closed above this, and deleted once everything in it is purged.
    pub file_bytes: usize,
    /// Lets tests fail the next fsync.
    pub fault: Option<DiskFaultInjector>,
}

impl Default for LogSettings {
    fn default() -> Self {
        Self {
            cache_bytes: 16 * 1024 * 1024,
            file_bytes: 16 * 1024 * 1024,
            fault: None,
        }
    }
}

/// Handle of the log. Clones share it. Appends take effect in the order in which they are made, and what is awaited
/// before them is done before them.
#[derive(Clone, Debug)]
pub struct LogStore {
    commands: mpsc::Sender<LogCommand>,
    shared: Arc<SharedRaftLog>,
    thread: Arc<Mutex<Option<JoinHandle<()>>>>,
    sync_durations: Arc<DurationHistogram>,
}

impl LogStore {
    /// Opens the log in `dir`, verifies it, and starts its thread. Blocks while it reads.
    pub fn open(dir: &Path, settings: LogSettings) -> Result<Self, LogStoreError> {
        // The engine complains about every file in its directory that is not its own.
        let wal = dir.join("wal");
        fs::create_dir_all(&wal).map_err(FileError::of("create", &wal))?;
        let fsynced = watermark::read(dir)?;
        tail::verify(&wal, fsynced)?;
        let log = engine::open(&wal, &settings).map_err(|error| LogStoreError::Open {
            dir: wal.clone(),
            reason: error.to_string(),
        })?;
        verify_first_entry(&wal, &log)?;
        let file_vote = vote_file::read(dir)?;
        let (commands, queue) = mpsc::channel(COMMAND_QUEUE_CAPACITY);
        let sync_durations = Arc::<DurationHistogram>::default();
        let shared = LogWriter::open(dir.into(), log, settings, sync_durations.clone(), file_vote)?;
        let thread_shared = shared.clone();
        let thread = std::thread::Builder::new()
            .name("raft-log".into())
            .spawn(move || thread::run(&thread_shared, queue))
            .map_err(FileError::of("start the log thread for", dir))?;
        Ok(Self {
            commands,
            shared,
            thread: Arc::new(Mutex::new(Some(thread))),
            sync_durations,
        })
    }

    /// Appends entries. Returns when they are queued; `done` runs when they are fsynced, or with the reason why not.
    pub async fn append(
        &self,
        records: Vec<LogRecord>,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> Result<(), LogStoreError> {
        let mut records = records;
        match self.shared.try_append(&mut records, Box::new(done)) {
            Ok(()) => Ok(()),
            Err(done) => {
                self.shared.stalls.queue_append();
                self.send(LogCommand::Append { records, done }).await
            }
        }
    }

    /// Durable on return, twice: in the log and in a file of its own.
    pub async fn save_vote(&self, vote: VoteRecord) -> Result<(), LogStoreError> {
        self.call(|done| LogCommand::SaveVote { vote, done })
            .await?
    }

    /// Notes what is committed. Written with the next entries: it only shortens recovery.
    pub async fn save_committed(&self, committed: LogPosition) -> Result<(), LogStoreError> {
        self.shared.set_committed(committed);
        Ok(())
    }

    /// Removes everything after `keep`, or everything. Durable on return.
    pub async fn truncate_after(&self, keep: Option<LogPosition>) -> Result<(), LogStoreError> {
        self.call(|done| LogCommand::TruncateAfter { keep, done })
            .await?
    }

    /// Removes everything up to `upto`, inclusive. Durable on return.
    pub async fn purge(&self, upto: LogPosition) -> Result<(), LogStoreError> {
        self.call(|done| LogCommand::Purge { upto, done }).await?
    }

    /// Entries of `from..to`, in order. Ends early when `max_bytes` are reached, but not before the first entry.
    pub async fn read(
        &self,
        from: u64,
        to: u64,
        max_bytes: usize,
    ) -> Result<Vec<LogRecord>, LogStoreError> {
        self.call(|reply| LogCommand::Read {
            from,
            to,
            max_bytes,
            reply,
        })
        .await?
    }

    /// The ends of the log.
    pub async fn summary(&self) -> Result<LogSummary, LogStoreError> {
        self.call(|reply| LogCommand::Summary { reply }).await
    }

    /// How long fsyncs took since the start.
    pub fn sync_durations(&self) -> HistogramSnapshot {
        self.sync_durations.snapshot()
    }

    /// How long something has been waiting for the disk: an fsync, whatever the log thread does, or appends behind that.
    /// Zero while nothing is.
    pub fn stalled_for(&self) -> Duration {
        self.shared.stalls.longest_wait()
    }

    /// Writes what is left, fsyncs and stops the thread. Later calls fail with [`LogError::Closed`].
    pub async fn close(&self) {
        let stopped = self.call(|done| LogCommand::Stop { done }).await;
        if stopped.is_ok() {
            let thread = self
                .thread
                .lock()
                .unwrap_or_else(|poisoned| poisoned.into_inner())
                .take();
            if let Some(thread) = thread {
                // It has answered and only has to drop its files.
                let _ = tokio::task::spawn_blocking(move || thread.join()).await;
            }
        }
    }

    async fn send(&self, command: LogCommand) -> Result<(), LogStoreError> {
        self.commands
            .send(command)
            .await
            .map_err(|_| LogStoreError::Closed)
    }

    async fn call<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> LogCommand,
    ) -> Result<T, LogStoreError> {
        let (reply, response) = oneshot::channel();
        self.send(command(reply)).await?;
        response.await.map_err(|_| LogStoreError::Closed)
    }
}

/// The oldest file may be missing without a gap between the others; then the first entries after the purged ones are.
fn verify_first_entry(wal: &Path, log: &LogEngine) -> Result<(), LogStoreError> {
    let state = log.log_state();
    let Some(last) = state.last().map(|id| id.1) else {
        return Ok(());
    };
    let first = state.purged().map_or(0, |id| id.1 + 1);
    if first > last {
        return Ok(());
    }
    let found = log.read(first, first + 1).next();
    let reason = match found {
        Some(Ok(_)) => return Ok(()),
        Some(Err(error)) => error.to_string(),
        None => "the log file that held it is gone".into(),
    };
    Err(LogStoreError::Damaged {
        file: wal.into(),
        offset: 0,
        reason: format!("entry {first} cannot be read: {reason}"),
    })
}
