use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use super::{
    LogPosition, LogRecord,
    stall_tracker::DiskStallTracker,
    writer::{DurableWriteCallback, FsyncOutcome, LogWriter},
};

/// The log, for whoever has the turn: the log thread; the caller who appends, when nobody else works on the log, so
/// that an entry is on its way to the disk without another thread having to wake up; and the engine's thread after an
/// fsync, which begins the next one.
#[derive(Default)]
pub(super) struct SharedRaftLog {
    /// `None` after the end.
    log: Mutex<Option<LogWriter>>,
    /// What is waited for, and how many appends wait for the log thread.
    pub(super) stalls: Arc<DiskStallTracker>,
    /// How an fsync went. A slot of its own, because the engine's thread must not wait for the log: whoever has it may
    /// be waiting for the engine's thread.
    sync_outcome: Mutex<Option<FsyncOutcome>>,
    /// What is committed and not written yet.
    committed: Mutex<Option<LogPosition>>,
}

impl std::fmt::Debug for SharedRaftLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Owner").finish_non_exhaustive()
    }
}

impl SharedRaftLog {
    /// Once, when the log is open.
    pub(super) fn install(&self, log: LogWriter) {
        *self.lock() = Some(log);
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Option<LogWriter>> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn try_lock(&self) -> Option<MutexGuard<'_, Option<LogWriter>>> {
        match self.log.try_lock() {
            Ok(log) => Some(log),
            Err(TryLockError::Poisoned(log)) => Some(log.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    fn sync_outcome(&self) -> MutexGuard<'_, Option<FsyncOutcome>> {
        self.sync_outcome
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends at once, unless somebody else works on the log; then `done` comes back.
    pub(super) fn try_append(
        &self,
        records: &mut Vec<LogRecord>,
        done: DurableWriteCallback,
    ) -> Result<(), DurableWriteCallback> {
        if self.stalls.has_queued() {
            return Err(done);
        }
        let Some(mut guard) = self.try_lock() else {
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

    /// Keeps what is committed until something is written.
    pub(super) fn set_committed(&self, committed: LogPosition) {
        *self.committed() = Some(committed);
    }

    /// What was noted since the last time.
    pub(super) fn take_committed(&self) -> Option<LogPosition> {
        self.committed().take()
    }

    fn committed(&self) -> MutexGuard<'_, Option<LogPosition>> {
        self.committed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// How the last fsync went, once.
    pub(super) fn take_sync_outcome(&self) -> Option<FsyncOutcome> {
        self.sync_outcome().take()
    }

    /// From the engine's thread, after each fsync.
    pub(super) fn report_sync(&self, sync_outcome: FsyncOutcome) {
        *self.sync_outcome() = Some(sync_outcome);
        self.drive_sync();
    }

    /// Looks after an fsync that has ended. When somebody else has the log, that one does it before it goes.
    pub(super) fn drive_sync(&self) {
        while self.sync_outcome().is_some() {
            let Some(mut guard) = self.try_lock() else {
                return;
            };
            let Some(log) = guard.as_mut() else { return };
            log.drive_sync(self);
        }
    }
}
