//! Shares the open log between the log thread, appending callers and the engine's thread.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::{
    LogPosition, LogRecord,
    stall_tracker::DiskStallTracker,
    writer::{DurableWriteCallback, FsyncOutcome, LogWriter},
};

/// The log behind a mutex, with three users. The log thread executes commands. A caller appends directly if the lock is free, so
/// that no other thread has to wake up. The engine's thread starts the next fsync when one completes.
#[derive(Default)]
pub(super) struct SharedRaftLog {
    /// `None` once the log is closed.
    log: Mutex<Option<LogWriter>>,
    /// Tracks the pending disk operations and the appends that are queued for the log thread.
    pub(super) stalls: Arc<DiskStallTracker>,
    /// The outcome of the last fsync. It has its own mutex, because the engine's thread must not wait for the log's lock, whose
    /// holder may be waiting for the engine's thread.
    sync_outcome: Mutex<Option<FsyncOutcome>>,
    /// The committed position that has not been written to the log yet.
    committed: Mutex<Option<LogPosition>>,
}

impl std::fmt::Debug for SharedRaftLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedRaftLog").finish_non_exhaustive()
    }
}

impl SharedRaftLog {
    /// Stores the log. Called once, after it has been opened.
    pub(super) fn install(&self, log: LogWriter) {
        *self.lock() = Some(log);
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Option<LogWriter>> {
        self.log.lock()
    }

    /// Appends on the caller's thread. Returns `done` as the error if the log is in use or needs a new file.
    pub(super) fn try_append(
        &self,
        records: &mut Vec<LogRecord>,
        done: DurableWriteCallback,
    ) -> Result<(), DurableWriteCallback> {
        if self.stalls.has_queued() {
            return Err(done);
        }
        let Some(mut guard) = self.log.try_lock() else {
            return Err(done);
        };
        let Some(log) = guard.as_mut().filter(|it| it.has_room(records)) else {
            return Err(done);
        };
        log.append(std::mem::take(records), done);
        log.drive_sync(self);
        drop(guard);
        self.drive_sync();
        Ok(())
    }

    /// Buffers the committed position until the next write.
    pub(super) fn set_committed(&self, committed: LogPosition) {
        *self.committed.lock() = Some(committed);
    }

    /// Takes the committed position, if it was set since the last call.
    pub(super) fn take_committed(&self) -> Option<LogPosition> {
        self.committed.lock().take()
    }

    /// Takes the outcome of the last fsync, if it has not been processed yet.
    pub(super) fn take_sync_outcome(&self) -> Option<FsyncOutcome> {
        self.sync_outcome.lock().take()
    }

    /// Reports the outcome of an fsync. Called on the engine's thread.
    pub(super) fn report_sync(&self, sync_outcome: FsyncOutcome) {
        *self.sync_outcome.lock() = Some(sync_outcome);
        self.drive_sync();
    }

    /// Processes a completed fsync. If another thread holds the log's lock, that thread processes it before returning.
    pub(super) fn drive_sync(&self) {
        while self.sync_outcome.lock().is_some() {
            let Some(mut guard) = self.log.try_lock() else {
                return;
            };
            let Some(log) = guard.as_mut() else { return };
            log.drive_sync(self);
        }
    }
}
