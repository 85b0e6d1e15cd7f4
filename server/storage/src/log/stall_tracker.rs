//! Measures how long the log has been waiting for the disk, so that a stalled disk can be detected.

use std::{
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
    time::{Duration, Instant},
};

/// Tracks when the log's pending disk operations began. It is lock-free, so that a stalled disk does not block the readers too.
#[derive(Debug)]
pub(super) struct DiskStallTracker {
    opened_at: Instant,
    /// The start of the fsync in flight on the engine's thread.
    pub(super) sync: OperationStartTime,
    /// The start of the log thread's current command. A hanging read, or the directory fsync for a new file, blocks all later
    /// appends without showing up in `sync`.
    pub(super) command: OperationStartTime,
    /// When the queue of appends for the log thread last made progress or became non-empty.
    appends: OperationStartTime,
    /// The number of appends that are queued for the log thread. While there are any, new appends must queue as well.
    queued: AtomicUsize,
}

/// The start time of a pending operation, in microseconds since the log was opened, or 0 if none is pending.
#[derive(Debug, Default)]
pub(super) struct OperationStartTime(AtomicU64);

impl Default for DiskStallTracker {
    fn default() -> Self {
        Self {
            opened_at: Instant::now(),
            sync: OperationStartTime::default(),
            command: OperationStartTime::default(),
            appends: OperationStartTime::default(),
            queued: AtomicUsize::new(0),
        }
    }
}

impl DiskStallTracker {
    pub(super) fn begin(&self, operation: &OperationStartTime) {
        operation.0.store(self.now_us().max(1), Ordering::Relaxed);
    }

    pub(super) fn end(&self, operation: &OperationStartTime) {
        operation.0.store(0, Ordering::Relaxed);
    }

    /// Records that an append was queued for the log thread.
    pub(super) fn queue_append(&self) {
        if self.queued.load(Ordering::Acquire) == 0 {
            self.begin(&self.appends);
        }
        self.queued.fetch_add(1, Ordering::AcqRel);
    }

    /// Records that the log thread has completed a queued append.
    pub(super) fn finish_queued_append(&self) {
        // Restart the timer, because a queue that makes progress does not indicate a stalled disk.
        self.begin(&self.appends);
        self.queued.fetch_sub(1, Ordering::AcqRel);
    }

    pub(super) fn has_queued(&self) -> bool {
        self.queued.load(Ordering::Acquire) > 0
    }

    /// Returns the age of the oldest pending operation, or zero if there is none.
    pub(super) fn longest_wait(&self) -> Duration {
        let appends = self.has_queued().then_some(&self.appends);
        let all = [Some(&self.sync), Some(&self.command), appends];
        let start_times = all.into_iter().flatten();
        let start_times = start_times.map(|it| it.0.load(Ordering::Relaxed));
        match start_times.filter(|since| *since > 0).min() {
            Some(oldest) => Duration::from_micros(self.now_us().saturating_sub(oldest)),
            None => Duration::ZERO,
        }
    }

    fn now_us(&self) -> u64 {
        self.opened_at.elapsed().as_micros() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_that_wait_count_for_as_long_as_none_is_done() {
        let pause = Duration::from_millis(30);
        let tracker = DiskStallTracker::default();
        tracker.queue_append();
        tracker.queue_append();
        std::thread::sleep(pause);
        assert!(tracker.longest_wait() >= pause);
        let started = Instant::now();
        tracker.finish_queued_append();
        let elapsed = started.elapsed() + Duration::from_millis(1);
        assert!(tracker.longest_wait() <= elapsed, "the line moves");
        std::thread::sleep(pause);
        assert!(tracker.longest_wait() >= pause);
        tracker.finish_queued_append();
        assert_eq!(tracker.longest_wait(), Duration::ZERO);
    }
}
