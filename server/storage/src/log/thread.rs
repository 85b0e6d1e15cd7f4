use tokio::sync::{mpsc, oneshot};

use super::{
    LogPosition, LogRecord, LogSummary, VoteRecord,
    shared_log::SharedRaftLog,
    writer::{DurableWriteCallback, LogReplySender},
};

/// What is done on the log thread.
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

/// Works on the log until the queue ends: what takes long, what was asked for while somebody else had the log.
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
            // Each by itself: many that are short are no disk that stands still.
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
    // Ended here and not where the last handle is dropped: that may be the engine's own thread.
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
