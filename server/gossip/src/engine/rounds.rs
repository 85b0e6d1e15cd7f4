//! Synchronises the probe rounds of all members, so that each member is probed exactly once per period.

use super::GossipEngine;
use crate::timers::GossipTimer;

/// This many low bits of a sequence number count the probes within a round, and the high bits are the round number. An overflow
/// carries into the next round.
const SEQ_BITS: u32 = 4;
const MAX_ROUND: u32 = u32::MAX >> SEQ_BITS;

/// Counts the rounds in which each member probes one other. Members agree on the round without a shared clock, because a ping's
/// sequence number contains its sender's round.
#[derive(Debug, Default)]
pub(super) struct ProbeRounds {
    /// The sequence number of our latest probe, with the round in the high bits.
    last_seq: u32,
    /// The latest round in which any member is known to have probed.
    latest_round: u32,
    /// When the current round began and when the next one is due, in protocol time.
    began_ms: u64,
    due_ms: u64,
}

impl ProbeRounds {
    /// Begins the next round and returns its number: our own plus one, or the round of the other members if they are ahead.
    fn begin(&mut self, now_ms: u64, period_ms: u64) -> u32 {
        (self.began_ms, self.due_ms) = (now_ms, now_ms + period_ms);
        let own_round = ((self.last_seq >> SEQ_BITS) + 1) & MAX_ROUND;
        let ahead = self.latest_round.wrapping_sub(own_round) & MAX_ROUND;
        let round = if ahead <= MAX_ROUND / 2 {
            self.latest_round
        } else {
            own_round
        };
        self.last_seq = round << SEQ_BITS;
        self.latest_round = round;
        round
    }

    pub(super) fn observe_seq(&mut self, seq: u32) {
        let round = seq >> SEQ_BITS;
        let ahead = round.wrapping_sub(self.latest_round) & MAX_ROUND;
        if ahead <= MAX_ROUND / 2 {
            self.latest_round = round;
        }
    }

    /// If another member has begun the next round, moves our own start forward and returns the new time. At least three quarters
    /// of the period must pass, so that one fast clock cannot speed up the whole pool.
    fn bring_forward(&mut self, now_ms: u64, period_ms: u64) -> Option<u64> {
        let own_round = self.last_seq >> SEQ_BITS;
        let is_next = self.latest_round.wrapping_sub(own_round) & MAX_ROUND == 1;
        let due_ms = now_ms.max(self.began_ms + period_ms * 3 / 4);
        if !is_next || due_ms >= self.due_ms {
            return None;
        }
        self.due_ms = due_ms;
        Some(due_ms)
    }

    /// Returns the sequence number for the next ping.
    pub(super) fn next_seq(&mut self) -> u32 {
        self.last_seq = self.last_seq.wrapping_add(1);
        self.last_seq
    }
}

impl GossipEngine {
    pub(super) fn handle_round_timer(&mut self) {
        let now = self.timers.now();
        // Ignore the stale timer of a round that was brought forward.
        if now < self.rounds.due_ms {
            return;
        }
        let period = self.health.scale(self.config.probe_period_ms);
        self.timers.schedule(GossipTimer::Probe, period);
        let round = self.rounds.begin(now, period);
        if self.leaving.is_some() {
            return;
        }
        if let Some(target) = self.peers.probe_target(self.local.id, round) {
            self.probe(&target);
        }
    }

    /// Starts the next round early if a peer has already begun it. All members then probe at the same time, so no member goes two
    /// periods without being probed.
    pub(super) fn synchronize_round(&mut self) {
        let now = self.timers.now();
        let period = self.health.scale(self.config.probe_period_ms);
        if let Some(due) = self.rounds.bring_forward(now, period) {
            self.timers.schedule(GossipTimer::Probe, due - now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_round_is_brought_forward_by_a_quarter_at_most_and_once() {
        let mut rounds = ProbeRounds::default();
        let first = rounds.begin(1_000, 800);
        assert_eq!(rounds.bring_forward(1_700, 800), None, "nobody is ahead");
        rounds.observe_seq((first + 1) << SEQ_BITS);
        assert_eq!(rounds.bring_forward(1_100, 800), Some(1_600));
        assert_eq!(rounds.bring_forward(1_200, 800), None, "it is already");
        assert_eq!(rounds.begin(1_600, 800), first + 1);
        // If a peer is several rounds ahead, we catch up only when the current round ends.
        rounds.observe_seq((first + 9) << SEQ_BITS);
        assert_eq!(rounds.bring_forward(2_300, 800), None);
        assert_eq!(rounds.begin(2_400, 800), first + 9);
    }
}
