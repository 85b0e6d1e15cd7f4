//! The public, asynchronous interface of the Raft log.

use std::{fs, io, path::Path, sync::Arc, thread::JoinHandle, time::Duration};

use parking_lot::Mutex;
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

/// The maximum number of commands that are queued for the log thread.
const COMMAND_QUEUE_CAPACITY: usize = 4096;

/// The settings of the Raft log. Sizes are in bytes.
#[derive(Clone, Debug)]
pub struct LogSettings {
    /// The size of the in-memory entry cache, which serves followers that lag only slightly.
    pub cache_bytes: usize,
    /// A log file is closed when it exceeds this size, and deleted once all its entries are purged.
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

/// A handle to the Raft log, shared by all clones. Appends take effect in call order, and after any operation that was awaited
/// before them.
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
        // The engine gets its own subdirectory, because it complains about any foreign file there.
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

    /// Appends entries, and returns once they are queued. `done` is called when they are fsynced, or with the error.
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

    /// Stores the vote both in the log and in the vote file. Both are durable on return.
    pub async fn save_vote(&self, vote: VoteRecord) -> Result<(), LogStoreError> {
        self.call(|done| LogCommand::SaveVote { vote, done })
            .await?
    }

    /// Records the committed position. It is written with the next entries, because it only speeds up recovery.
    pub async fn save_committed(&self, committed: LogPosition) -> Result<(), LogStoreError> {
        self.shared.set_committed(committed);
        Ok(())
    }

    /// Removes all entries after `keep`, or all entries if it is `None`. Durable on return.
    pub async fn truncate_after(&self, keep: Option<LogPosition>) -> Result<(), LogStoreError> {
        self.call(|done| LogCommand::TruncateAfter { keep, done })
            .await?
    }

    /// Removes everything up to `upto`, inclusive. Durable on return.
    pub async fn purge(&self, upto: LogPosition) -> Result<(), LogStoreError> {
        self.call(|done| LogCommand::Purge { upto, done }).await?
    }

    /// Reads the entries `from..to` in order. Stops early at `max_bytes`, but always includes the first entry.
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

    /// Returns the log's boundary positions, vote and size.
    pub async fn summary(&self) -> Result<LogSummary, LogStoreError> {
        self.call(|reply| LogCommand::Summary { reply }).await
    }

    /// Returns the histogram of fsync durations since the log was opened.
    pub fn sync_durations(&self) -> HistogramSnapshot {
        self.sync_durations.snapshot()
    }

    /// Returns how long the oldest pending operation has been waiting for the disk: an fsync, a command on the log thread, or
    /// appends queued behind it. Zero if none is pending.
    pub fn stalled_for(&self) -> Duration {
        self.shared.stalls.longest_wait()
    }

    /// Flushes pending writes, fsyncs and stops the thread. Later calls fail with [`LogStoreError::Closed`].
    pub async fn close(&self) {
        let stopped = self.call(|done| LogCommand::Stop { done }).await;
        if stopped.is_ok() {
            let thread = self.thread.lock().take();
            if let Some(thread) = thread {
                // The thread has already replied, and only has to close its files.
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

/// Checks that the first entry after the purged ones is readable. This detects the loss of the oldest log file, which leaves no
/// gap between the remaining files.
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
