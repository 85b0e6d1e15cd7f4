//! Performs the operations on the open Raft log, and batches their fsyncs.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_log::{api::raft_log_writer::RaftLogWriter, codeq::Span, types::Segment};
use tokio::sync::oneshot;

use super::{
    ClosedLogFile, DiskFaultInjector, LogPosition, LogRecord, LogSettings, LogSummary, VoteRecord,
    engine::{EntryPayload, FsyncCallback, LogEngine},
    shared_log::SharedRaftLog,
    stall_tracker::DiskStallTracker,
    thread::LogCommand,
    vote_file, watermark,
};
use crate::{DurationHistogram, LogStoreError, failpoint};

/// How often the watermark file is updated while the log is being written.
const WATERMARK_INTERVAL: Duration = Duration::from_secs(1);

/// Upper bound on an entry's overhead on disk, in bytes.
const MAX_RECORD_OVERHEAD: u64 = 128;

pub(super) type DurableWriteCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

pub(super) type LogReplySender<T> = oneshot::Sender<Result<T, LogStoreError>>;

/// The outcome of an fsync: the error message if it failed, otherwise `None`.
#[derive(Debug)]
pub(super) struct FsyncOutcome(Option<String>);

/// The open log. All writes made during one acquisition of its lock are covered by one fsync.
pub(super) struct LogWriter {
    dir: PathBuf,
    engine: LogEngine,
    fault: DiskFaultInjector,
    /// Lets the engine's thread report completed fsyncs.
    shared: Weak<SharedRaftLog>,
    /// The callbacks to run after the next fsync.
    sync_waiters: Vec<DurableWriteCallback>,
    sync_in_flight: bool,
    stalls: Arc<DiskStallTracker>,
    sync_durations: Arc<DurationHistogram>,
    poisoned: Option<String>,
    end_offset: u64,
    file_bytes: u64,
    /// The offset at which the current log file starts. `None` until it has been looked up.
    file_start: Option<u64>,
    watermark: Arc<Mutex<FsyncWatermark>>,
}

/// The offset up to which the watermark file records the log as fsynced.
struct FsyncWatermark {
    end_offset: u64,
    written_at: Instant,
}

impl LogWriter {
    pub(super) fn open(
        dir: PathBuf,
        engine: LogEngine,
        settings: LogSettings,
        sync_durations: Arc<DurationHistogram>,
        file_vote: Option<VoteRecord>,
    ) -> Result<Arc<SharedRaftLog>, LogStoreError> {
        let shared = Arc::<SharedRaftLog>::default();
        let mut writer = Self {
            dir,
            engine,
            fault: settings.fault.unwrap_or_default(),
            shared: Arc::downgrade(&shared),
            sync_waiters: Vec::new(),
            sync_in_flight: false,
            stalls: shared.stalls.clone(),
            sync_durations,
            poisoned: None,
            end_offset: 0,
            file_bytes: settings.file_bytes as u64,
            file_start: None,
            watermark: Arc::new(Mutex::new(FsyncWatermark {
                end_offset: 0,
                written_at: Instant::now(),
            })),
        };
        writer.reconcile_vote(file_vote)?;
        shared.install(writer);
        Ok(shared)
    }

    /// Reconciles the vote in the log with the vote file. The newer copy wins; the file is written first, so it may be one vote
    /// ahead.
    fn reconcile_vote(&mut self, file_vote: Option<VoteRecord>) -> Result<(), LogStoreError> {
        let log_vote = self.engine.log_state().vote().cloned();
        match (log_vote, file_vote) {
            (Some(log_vote), file_vote)
                if file_vote
                    .as_ref()
                    .is_none_or(|it| it.rank() < log_vote.rank()) =>
            {
                vote_file::write(&self.dir, &log_vote)
            }
            (log_vote, Some(file_vote)) if log_vote.as_ref() != Some(&file_vote) => {
                let segment = self
                    .engine
                    .save_vote(file_vote)
                    .map_err(|error| rejection_error("a vote", &error))?;
                self.end_offset = end_of(segment);
                self.sync_waiters.push(Box::new(drop));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Flushes and fsyncs all pending writes, so that a clean shutdown leaves a log that needs no repair.
    pub(super) fn finish(&mut self) {
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        let fault = self.fault.clone();
        let sync_waiters = std::mem::take(&mut self.sync_waiters);
        let done = FsyncCallback(Box::new(move |result| {
            let result = fault.apply(result);
            let clean = result.is_ok();
            notify_waiters(sync_waiters, &result);
            let _ = sender.send(clean);
        }));
        if self.engine.flush(true, Some(done)).is_ok() && receiver.recv() == Ok(true) {
            save_watermark(&self.dir, &self.watermark, self.end_offset, Duration::ZERO);
        }
    }

    /// Processes the outcome of a completed fsync, if there is one, and starts the next fsync.
    pub(super) fn drive_sync(&mut self, shared: &SharedRaftLog) {
        let outcome = shared.take_sync_outcome();
        if let Some(FsyncOutcome(failure)) = outcome {
            self.sync_in_flight = false;
            if let Some(reason) = failure {
                self.poison(reason);
            }
        }
        if !self.sync_waiters.is_empty()
            && self.has_bytes_left(MAX_RECORD_OVERHEAD)
            && let Some(committed) = shared.take_committed()
        {
            self.save_committed(committed);
        }
        self.start_sync();
    }

    /// Executes a command. For `Stop`, returns the sender to notify once the log is closed.
    pub(super) fn handle(&mut self, command: LogCommand) -> Option<oneshot::Sender<()>> {
        self.fault.block_if_hanging();
        match command {
            LogCommand::Append { records, done } => self.append(records, done),
            LogCommand::SaveVote { vote, done } => {
                // Earlier entries must be durable before the vote is. If a crash lost a group's first entry but preserved its
                // vote, the group could never be initialised again.
                self.sync_now();
                // Write the vote file before the log. After a crash in between, the newer vote wins.
                let written = vote_file::write(&self.dir, &vote);
                failpoint::reach("vote-file-written");
                self.write("a vote", done, |engine| match written {
                    Ok(()) => engine.save_vote(vote),
                    Err(error) => Err(error.into()),
                });
            }
            LogCommand::TruncateAfter { keep, done } => {
                let last = self.engine.log_state().last().copied();
                if last.map(LogPosition::from) <= keep {
                    let _ = done.send(Ok(()));
                    return None;
                }
                let from = keep.map_or(0, |keep| keep.index + 1);
                self.write("to truncate", done, |engine| engine.truncate(from));
            }
            LogCommand::Purge { upto, done } => {
                failpoint::reach("log-purge");
                // A snapshot can replace a shorter tail of a higher term. If that stayed the last
                // position, the engine would reject the entry after the snapshot.
                let state = self.engine.log_state();
                let last = state.last().copied().map(LogPosition::from);
                let is_stale = last.is_some_and(|last| last.index <= upto.index && last > upto);
                let kept = state.purged().max(state.committed());
                let first = kept.map_or(0, |kept| kept.1 + 1);
                self.write("to purge", done, |engine| {
                    if is_stale {
                        engine.truncate(first)?;
                    }
                    engine.purge(upto.into())
                });
                failpoint::reach("log-purged");
            }
            LogCommand::Read {
                from,
                to,
                max_bytes,
                reply,
            } => {
                let _ = reply.send(self.read(from, to, max_bytes));
            }
            LogCommand::Summary { reply } => {
                let _ = reply.send(self.summary());
            }
            LogCommand::Stop { done } => return Some(done),
        }
        None
    }

    /// Whether the records fit into the current file. Only the log thread may start a new file, because creating one blocks on
    /// the disk.
    pub(super) fn has_room(&self, records: &[LogRecord]) -> bool {
        let bytes = records
            .iter()
            .map(|it| it.bytes.len() as u64 + MAX_RECORD_OVERHEAD);
        self.has_bytes_left(bytes.sum())
    }

    fn has_bytes_left(&self, bytes: u64) -> bool {
        let used = self
            .file_start
            .and_then(|it| self.end_offset.checked_sub(it));
        used.is_some_and(|used| used + bytes < self.file_bytes)
    }

    pub(super) fn refresh_file_start(&mut self) {
        self.file_start = Some(self.engine.stat().open_chunk.chunk_id.offset());
    }

    pub(super) fn append(&mut self, records: Vec<LogRecord>, done: DurableWriteCallback) {
        if let Some(reason) = &self.poisoned {
            return done(Err(LogStoreError::Poisoned(reason.clone()).into()));
        }
        failpoint::reach("log-append");
        let entries = records
            .into_iter()
            .map(|record| (record.position.into(), EntryPayload(record.bytes)));
        match self.engine.append(entries) {
            Ok(segment) => {
                failpoint::reach("log-appended");
                self.end_offset = end_of(segment);
                self.sync_waiters.push(done);
            }
            Err(error) => done(Err(rejection_error("an entry", &error).into())),
        }
    }

    fn write(
        &mut self,
        operation: &'static str,
        done: LogReplySender<()>,
        action: impl FnOnce(&mut LogEngine) -> io::Result<Segment>,
    ) {
        if let Some(reason) = &self.poisoned {
            let _ = done.send(Err(LogStoreError::Poisoned(reason.clone())));
            return;
        }
        match action(&mut self.engine) {
            Ok(segment) => {
                self.end_offset = end_of(segment);
                self.sync_waiters.push(Box::new(move |result| {
                    let _ = done
                        .send(result.map_err(|error| LogStoreError::Poisoned(error.to_string())));
                }));
            }
            Err(error) => {
                let _ = done.send(Err(rejection_error(operation, &error)));
            }
        }
    }

    /// Writes the committed position. It is only a hint for recovery, so a position that the log does not contain yet is skipped.
    pub(super) fn save_committed(&mut self, committed: LogPosition) {
        let state = self.engine.log_state();
        let committed = committed.into();
        let is_in_range = state.last().is_some_and(|last| committed <= *last)
            && state.committed().is_none_or(|saved| *saved < committed);
        if self.poisoned.is_none()
            && is_in_range
            && let Ok(segment) = self.engine.commit(committed)
        {
            self.end_offset = end_of(segment);
        }
    }

    fn read(&self, from: u64, to: u64, max_bytes: usize) -> Result<Vec<LogRecord>, LogStoreError> {
        let mut records = Vec::new();
        let mut bytes = 0;
        if from >= to {
            return Ok(records);
        }
        for entry in self.engine.read(from, to) {
            let (log_id, payload) = entry.map_err(|error| LogStoreError::Open {
                dir: self.dir.clone(),
                reason: error.to_string(),
            })?;
            bytes += payload.0.len();
            if bytes > max_bytes && !records.is_empty() {
                break;
            }
            records.push(LogRecord {
                position: log_id.into(),
                bytes: payload.0,
            });
        }
        Ok(records)
    }

    fn summary(&self) -> LogSummary {
        let state = self.engine.log_state();
        let position = |id: Option<&(u64, u64)>| id.map(|id| LogPosition::from(*id));
        let files = self.engine.stat();
        let closed_files = files.closed_chunks.iter().map(|file| ClosedLogFile {
            last_index: file.log_state.last().map_or(0, |id| id.1),
            bytes: file.size,
        });
        LogSummary {
            last: position(state.last()),
            purged: position(state.purged()),
            committed: position(state.committed()),
            vote: state.vote().cloned(),
            bytes_on_disk: self.engine.on_disk_size(),
            end_offset: files.open_chunk.global_end,
            closed_files: closed_files.collect(),
        }
    }

    /// Starts an fsync for all pending writes. If one is already in flight, the next fsync will cover them.
    pub(super) fn start_sync(&mut self) {
        if self.sync_in_flight || self.sync_waiters.is_empty() {
            return;
        }
        let sync_waiters = std::mem::take(&mut self.sync_waiters);
        let end_offset = self.end_offset;
        let fault = self.fault.clone();
        let shared = self.shared.clone();
        let (dir, watermark) = (self.dir.clone(), self.watermark.clone());
        let stalls = self.stalls.clone();
        let sync_durations = self.sync_durations.clone();
        let started = Instant::now();
        stalls.begin(&stalls.sync);
        let done = FsyncCallback(Box::new(move |result| {
            let result = fault.apply(result);
            failpoint::reach("log-synced");
            sync_durations.record(started.elapsed());
            let failure = result.as_ref().err().map(io::Error::to_string);
            stalls.end(&stalls.sync);
            notify_waiters(sync_waiters, &result);
            let is_synced = failure.is_none();
            if let Some(shared) = shared.upgrade() {
                shared.report_sync(FsyncOutcome(failure));
            }
            // Write the watermark here on the engine's thread, after the waiters are notified, so that appending callers never
            // block on the disk.
            if is_synced {
                save_watermark(&dir, &watermark, end_offset, WATERMARK_INTERVAL);
            }
        }));
        match self.engine.flush(true, Some(done)) {
            Ok(()) => self.sync_in_flight = true,
            Err(error) => self.poison(error.to_string()),
        }
    }

    /// Fsyncs the pending writes, and blocks until they and any fsync in flight have completed.
    fn sync_now(&mut self) {
        if self.sync_waiters.is_empty() && !self.sync_in_flight {
            return;
        }
        let sync_waiters = std::mem::take(&mut self.sync_waiters);
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        let fault = self.fault.clone();
        let done = FsyncCallback(Box::new(move |result| {
            let result = fault.apply(result);
            let failure = result.as_ref().err().map(io::Error::to_string);
            notify_waiters(sync_waiters, &result);
            let _ = sender.send(failure);
        }));
        let failure = match self.engine.flush(true, Some(done)) {
            Ok(()) => receiver
                .recv()
                .unwrap_or_else(|_| Some("the log's own thread has ended".into())),
            Err(error) => Some(error.to_string()),
        };
        if let Some(reason) = failure {
            self.poison(reason);
        }
    }

    /// Fails all pending and future writes, because after a failed fsync the content of the disk is unknown.
    fn poison(&mut self, reason: String) {
        tracing::error!(dir = %self.dir.display(), reason, "the Raft log cannot be written");
        notify_waiters(
            std::mem::take(&mut self.sync_waiters),
            &Err(io::Error::other(reason.clone())),
        );
        self.poisoned = Some(reason);
    }
}

/// Updates the watermark file at most once per `interval`. It is only a hint for the next start, so it may lag behind the log.
fn save_watermark(
    dir: &Path,
    watermark: &Mutex<FsyncWatermark>,
    end_offset: u64,
    interval: Duration,
) {
    let mut watermark = watermark.lock();
    if end_offset <= watermark.end_offset || watermark.written_at.elapsed() < interval {
        return;
    }
    watermark.written_at = Instant::now();
    match watermark::write(dir, end_offset) {
        Ok(()) => {
            failpoint::reach("watermark-written");
            watermark.end_offset = end_offset;
        }
        Err(error) => tracing::warn!(%error, "the log's watermark was not written"),
    }
}

fn end_of(segment: Segment) -> u64 {
    *segment.end()
}

fn rejection_error(operation: &'static str, error: &io::Error) -> LogStoreError {
    LogStoreError::Rejected {
        operation,
        reason: error.to_string(),
    }
}

fn notify_waiters(sync_waiters: Vec<DurableWriteCallback>, result: &io::Result<()>) {
    for done in sync_waiters {
        done(match result {
            Ok(()) => Ok(()),
            Err(error) => Err(io::Error::other(error.to_string())),
        });
    }
}
