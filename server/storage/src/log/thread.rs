//! The log thread, which executes the log operations that may block.

use tokio::sync::{mpsc, oneshot};

use super::{
    LogPosition, LogRecord, LogSummary, VoteRecord,
    shared_log::SharedRaftLog,
    writer::{DurableWriteCallback, LogReplySender},
};

/// An operation for the log thread to execute.
pub(super) enum LogCommand {
    Append {
        records: Vec<LogRecord>,
        done: DurableWriteCallback,
    },
    SaveVote {
        vote: VoteRecord,
        done: LogReplySender<()>,
    },
    TruncateAfter {
        keep: Option<LogPosition>,
        done: LogReplySender<()>,
    },
    Purge {
        upto: LogPosition,
        done: LogReplySender<()>,
    },
    Read {
        from: u64,
        to: u64,
        max_bytes: usize,
        reply: LogReplySender<Vec<LogRecord>>,
    },
    Summary {
        reply: oneshot::Sender<LogSummary>,
    },
    Stop {
        done: oneshot::Sender<()>,
    },
}

/// Executes commands until the queue closes or `Stop` arrives. The commands are slow operations, and appends that found the log
/// in use.
pub(super) fn run(shared: &SharedRaftLog, mut queue: mpsc::Receiver<LogCommand>) {
    let mut stop = None;
    if let Some(log) = shared.lock().as_mut() {
        log.start_sync();
    }
    while stop.is_none() {
        let Some(command) = queue.blocking_recv() else {
            break;
        };
        shared.stalls.begin(&shared.stalls.command);
        let mut guard = shared.lock();
        let Some(log) = guard.as_mut() else { break };
        let mut next = Some(command);
        while let Some(command) = next {
            let is_append = matches!(command, LogCommand::Append { .. });
            stop = log.handle(command);
            if is_append {
                log.refresh_file_start();
                shared.stalls.finish_queued_append();
            }
            // Time each command separately, so that many short commands do not look like a stalled disk.
            shared.stalls.begin(&shared.stalls.command);
            next = match stop {
                None => queue.try_recv().ok(),
                Some(_) => None,
            };
        }
        log.drive_sync(shared);
        drop(guard);
        shared.drive_sync();
        shared.stalls.end(&shared.stalls.command);
    }
    queue.close();
    // Close the log here and not when the last handle is dropped, which may happen on the engine's own thread.
    if let Some(mut log) = shared.lock().take() {
        if let Some(committed) = shared.take_committed() {
            log.save_committed(committed);
        }
        log.finish();
    }
    if let Some(done) = stop {
        let _ = done.send(());
    }
}
