use std::collections::BTreeMap;

use uuid::Uuid;

/// What the engine is to do at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GossipTimer {
    /// The next member is probed.
    Probe,
    /// A probe has no answer yet: ask again, and through others.
    ProbeRetry(u32),
    /// A probe's time is over.
    ProbeTimeout(u32),
    /// What others say of a member that does not answer has come, or not.
    PreSuspicionTimeout(u32),
    /// A probe for somebody else is repeated.
    RelayRetry(u32),
    /// A probe for somebody else has no answer.
    RelayTimeout(u32),
    /// A suspicion of the life `bump` may be due.
    Suspicion { id: Uuid, incarnation: u64 },
    /// Tell a suspect again.
    Accuse { id: Uuid, incarnation: u64 },
    /// Find out by ourselves whether a member is down, as somebody says.
    Verify { id: Uuid, incarnation: u64 },
    /// Push news.
    Gossip,
    /// Contact seeds and members that are down.
    Contact,
    /// Compare what is known with somebody.
    Exchange,
    /// The next round of leaving.
    Leave,
    /// Raise our incarnation above another process of our id.
    SupersedeDuplicate,
    /// Forget members that are down for long.
    Sweep,
}

/// Timers on a clock that stands still while this process does.
///
/// A process that was stopped or starved wakes up with every deadline passed.
/// Acting on them would accuse members whose answers lie unread in the socket.
/// So a gap longer than `pause_ms` between two looks at the clock does not
/// count: all deadlines move behind it.
#[derive(Debug)]
pub(crate) struct TimerQueue {
    queue: BTreeMap<(u64, u64), GossipTimer>,
    sequence: u64,
    pause_threshold_ms: u64,
    last_seen_ms: u64,
    skipped_ms: u64,
}

impl TimerQueue {
    pub(crate) fn new(pause_threshold_ms: u64, now_ms: u64) -> Self {
        Self {
            queue: BTreeMap::new(),
            sequence: 0,
            pause_threshold_ms,
            last_seen_ms: now_ms,
            skipped_ms: 0,
        }
    }

    /// Looks at the monotonic time; true when this process had stood still.
    pub(crate) fn advance(&mut self, now_ms: u64) -> bool {
        let gap = now_ms.saturating_sub(self.last_seen_ms);
        let was_paused = gap > self.pause_threshold_ms;
        if was_paused {
            tracing::warn!(gap_ms = gap, "this process stood still, gossip timers wait");
            self.skipped_ms += gap;
        }
        self.last_seen_ms = self.last_seen_ms.max(now_ms);
        was_paused
    }

    /// Protocol time at the last look.
    pub(crate) fn now(&self) -> u64 {
        self.last_seen_ms - self.skipped_ms
    }

    /// Monotonic time of a protocol time.
    pub(crate) fn monotonic(&self, protocol_ms: u64) -> u64 {
        protocol_ms.saturating_add(self.skipped_ms)
    }

    pub(crate) fn schedule(&mut self, timer: GossipTimer, after_ms: u64) {
        let at = self.now().saturating_add(after_ms);
        self.sequence += 1;
        self.queue.insert((at, self.sequence), timer);
    }

    pub(crate) fn pop_due(&mut self) -> Option<GossipTimer> {
        let now = self.now();
        let first = self.queue.first_entry()?;
        let due = first.key().0 <= now;
        due.then(|| first.remove())
    }

    /// Protocol time of the earliest timer.
    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.queue.first_key_value().map(|((at, _), _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_the_process_does_not_make_timers_due() {
        let mut timers = TimerQueue::new(1_000, 0);
        timers.schedule(GossipTimer::Gossip, 500);
        assert!(timers.advance(60_000));
        assert_eq!(timers.now(), 0);
        assert!(timers.pop_due().is_none());
        assert!(!timers.advance(60_499));
        assert!(timers.pop_due().is_none());
        timers.advance(60_500);
        assert!(timers.pop_due().is_some());
        assert!(timers.pop_due().is_none());
    }

    #[test]
    fn timers_of_one_instant_fire_in_the_order_of_their_scheduling() {
        let mut timers = TimerQueue::new(1_000, 0);
        timers.schedule(GossipTimer::ProbeTimeout(1), 10);
        timers.schedule(GossipTimer::ProbeTimeout(2), 10);
        timers.advance(10);
        assert_eq!(timers.pop_due(), Some(GossipTimer::ProbeTimeout(1)));
        assert_eq!(timers.pop_due(), Some(GossipTimer::ProbeTimeout(2)));
    }
}
