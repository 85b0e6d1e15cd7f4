use std::{
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
    time::{Duration, Instant},
};

/// Since when the log waits for its disk. Whoever asks must not wait with it, so no lock is taken.
#[derive(Debug)]
pub(super) struct DiskStallTracker {
    opened_at: Instant,
    /// Fsyncs, on the engine's thread.
    pub(super) sync: OperationStartTime,
    /// Whatever the log thread does. A read that hangs, or the fsync of the directory with a new file, holds up all appends
    /// behind it, and no fsync tells of them.
    pub(super) command: OperationStartTime,
    /// Since appends wait for the log thread, and none of them was done.
    appends: OperationStartTime,
    /// Appends that wait for the log thread. While there are any, the next one has to wait as well.
    queued: AtomicUsize,
}

/// When something was begun that is not over, in microseconds since the log was opened; 0 where there is nothing.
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

    /// Says that an append waits for the log thread.
    pub(super) fn queue_append(&self) {
        if self.queued.load(Ordering::Acquire) == 0 {
            self.begin(&self.appends);
        }
        self.queued.fetch_add(1, Ordering::AcqRel);
    }

    /// Says that the log thread has done one that waited.
    pub(super) fn finish_queued_append(&self) {
        // Counted anew: a line that moves is no disk that stands still.
        self.begin(&self.appends);
        self.queued.fetch_sub(1, Ordering::AcqRel);
    }

    pub(super) fn has_queued(&self) -> bool {
        self.queued.load(Ordering::Acquire) > 0
    }

    /// The longest of what is not over.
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
