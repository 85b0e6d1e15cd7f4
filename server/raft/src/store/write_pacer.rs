//! Decides when the applied state is written next.
//!
//! Every sample changes the same few large windows, so writing them promptly would write them thousands of times a day. The log
//! has the samples anyway, and a delay only lengthens the replay after a crash.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Changes are collected into one batch for at least this long, or for [`BATCH_DELAY_FACTOR`] times the last batch's write time
/// if that is longer. Under load, most records then change several times per write, and writing takes a fixed share of the
/// machine's time.
const MIN_BATCH_DELAY: Duration = Duration::from_millis(50);
const BATCH_DELAY_FACTOR: u32 = 20;
const MAX_BATCH_DELAY: Duration = Duration::from_secs(5);
/// Statistics are written at about this many bytes a second, and at the latest after [`MAX_STATISTICS_DELAY`].
const STATISTICS_BYTES_PER_SECOND: u64 = 4 * 1024;
const MAX_STATISTICS_DELAY: Duration = Duration::from_secs(600);
/// Statistics delay a batch only until entries of this size have been applied, which bounds the replay.
const MIN_REPLAY_LIMIT_BYTES: u64 = 8 * 1024 * 1024;
/// The limit is at least the state's size divided by this. Every batch rewrites the open windows of all fleets, so with a fixed
/// limit the writes would grow with the square of their number.
const REPLAY_LIMIT_DIVISOR: u64 = 2;

/// How long the writer waits after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchDelay {
    /// Only closing ends this wait.
    pub minimum: Duration,
    /// A further wait, which also ends when the batch becomes urgent.
    pub optional: Duration,
}

impl BatchDelay {
    /// Returns the delay after a batch that took `elapsed` to write, and had `statistics_bytes` of statistics.
    pub(super) fn after_batch(elapsed: Duration, statistics_bytes: u64) -> Self {
        let optional =
            Duration::from_millis(statistics_bytes * 1_000 / STATISTICS_BYTES_PER_SECOND);
        Self {
            minimum: (elapsed * BATCH_DELAY_FACTOR).clamp(MIN_BATCH_DELAY, MAX_BATCH_DELAY),
            optional: optional.min(MAX_STATISTICS_DELAY),
        }
    }

    pub(super) fn fixed(minimum: Duration) -> Self {
        Self {
            minimum,
            optional: Duration::ZERO,
        }
    }
}

impl Default for BatchDelay {
    fn default() -> Self {
        Self::fixed(MIN_BATCH_DELAY)
    }
}

/// Notifies the writer thread of changes. The thread is not woken while it waits for a batch to fill.
#[derive(Debug, Default)]
pub(super) struct WritePacer {
    state: Mutex<PacerState>,
    condvar: Condvar,
}

#[derive(Debug, Default)]
struct PacerState {
    is_dirty: bool,
    is_urgent: bool,
    is_closed: bool,
    /// The size of the entries applied since the last batch.
    applied_bytes: u64,
}

impl WritePacer {
    pub(super) fn record_applied(&self, bytes: u64, state_bytes: u64) {
        let replay_limit = MIN_REPLAY_LIMIT_BYTES.max(state_bytes / REPLAY_LIMIT_DIVISOR);
        let mut state = self.state.lock();
        state.applied_bytes += bytes;
        let has_become_urgent = !state.is_urgent && state.applied_bytes >= replay_limit;
        if has_become_urgent || !state.is_dirty {
            state.is_dirty = true;
            state.is_urgent |= has_become_urgent;
            self.condvar.notify_one();
        }
    }

    pub(super) fn write_soon(&self) {
        let mut state = self.state.lock();
        state.is_dirty = true;
        state.is_urgent = true;
        self.condvar.notify_one();
    }

    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.condvar.notify_one();
    }

    /// Waits for a change, and then for `delay` so that more can accumulate. Returns `true` if the pacer was closed.
    pub(super) fn wait(&self, delay: BatchDelay) -> bool {
        let mut state = self.state.lock();
        let is_idle = |state: &mut PacerState| !state.is_dirty && !state.is_closed;
        self.condvar.wait_while(&mut state, is_idle);
        let is_open = |state: &mut PacerState| !state.is_closed;
        self.condvar
            .wait_while_for(&mut state, is_open, delay.minimum);
        let can_wait = |state: &mut PacerState| !state.is_closed && !state.is_urgent;
        self.condvar
            .wait_while_for(&mut state, can_wait, delay.optional);

        *state = PacerState {
            is_closed: state.is_closed,
            ..PacerState::default()
        };
        state.is_closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statistics_delay_the_next_batch_for_long() {
        let elapsed = Duration::from_millis(10);
        let plain = BatchDelay::after_batch(elapsed, 0);
        assert_eq!(plain, BatchDelay::fixed(Duration::from_millis(200)));
        let busy = BatchDelay::after_batch(elapsed, 1024 * 1024);
        assert_eq!(busy.optional, Duration::from_secs(256));
        let huge = BatchDelay::after_batch(elapsed, 1 << 30);
        assert_eq!(huge.optional, MAX_STATISTICS_DELAY);
    }

    #[test]
    fn a_long_replay_or_a_snapshot_ends_the_delay() {
        let endless = BatchDelay {
            minimum: Duration::ZERO,
            optional: Duration::from_secs(86_400),
        };
        let pacer = WritePacer::default();
        pacer.record_applied(MIN_REPLAY_LIMIT_BYTES / 2, 0);
        assert!(!pacer.state.lock().is_urgent);
        pacer.record_applied(MIN_REPLAY_LIMIT_BYTES / 2, 0);
        assert!(!pacer.wait(endless));
        assert!(!pacer.state.lock().is_urgent);
        pacer.write_soon();
        assert!(!pacer.wait(endless));
    }

    #[test]
    fn a_larger_state_allows_a_longer_replay() {
        let state_bytes = 2 * MIN_REPLAY_LIMIT_BYTES * REPLAY_LIMIT_DIVISOR;
        let pacer = WritePacer::default();
        pacer.record_applied(MIN_REPLAY_LIMIT_BYTES, state_bytes);
        assert!(!pacer.state.lock().is_urgent);
        pacer.record_applied(MIN_REPLAY_LIMIT_BYTES, state_bytes);
        assert!(pacer.state.lock().is_urgent);
    }
}
