//! The engine's timers. They run on *protocol time*, which is monotonic time minus the pauses of this process.

use std::collections::BTreeMap;

use uuid::Uuid;

/// An action that the engine has scheduled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GossipTimer {
    /// Begin the next probe round.
    Probe,
    /// Retry a probe that has no ack yet, directly and through other members.
    ProbeRetry(u32),
    /// A probe has timed out.
    ProbeTimeout(u32),
    /// The time for helpers to confirm a failed probe is over.
    PreSuspicionTimeout(u32),
    /// Repeat a ping on behalf of another member.
    RelayRetry(u32),
    /// A probe on behalf of another member has timed out.
    RelayTimeout(u32),
    /// The suspicion of this incarnation may have timed out.
    Suspicion { id: Uuid, incarnation: u64 },
    /// Ping a suspect again with the accusation.
    Accuse { id: Uuid, incarnation: u64 },
    /// Probe a member that others report as suspect or down.
    Verify { id: Uuid, incarnation: u64 },
    /// Push pending updates to random members.
    Gossip,
    /// Contact seeds and members that are down.
    Contact,
    /// Compare the member list with that of a random peer.
    Exchange,
    /// Send the next round of `Leave` messages.
    Leave,
    /// Raise our incarnation above that of another process with our id.
    SupersedeDuplicate,
    /// Forget members that have been gone for a long time.
    Sweep,
}

/// Timers on a clock that stops while this process is paused.
///
/// A process that was stopped or starved wakes up with every deadline passed. Acting on them would accuse members whose acks are
/// still unread in the socket. So a gap longer than `pause_threshold_ms` between two clock readings is skipped, which postpones
/// all deadlines by that gap.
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

    /// Advances the clock to this monotonic time. Returns true if the process was paused since the last call.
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

    /// Returns the protocol time as of the last call to `advance`.
    pub(crate) fn now(&self) -> u64 {
        self.last_seen_ms - self.skipped_ms
    }

    /// Converts a protocol time to monotonic time.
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
