use super::GossipEngine;
use crate::timers::GossipTimer;

/// So many bits of a probe's number count the probes of a round; the others are
/// the round. What is more counts as the next round.
const SEQ_BITS: u32 = 4;
const MAX_ROUND: u32 = u32::MAX >> SEQ_BITS;

/// Rounds in which each member probes one other. All members count them
/// together and need no clock in common: a ping tells the round of who sent it.
#[derive(Debug, Default)]
pub(super) struct ProbeRounds {
    /// The number of our newest probe, with the round in the upper bits.
    last_seq: u32,
    /// The newest round that anybody has probed in.
    latest_round: u32,
    /// Protocol times: when our round began, and when the next one is due.
    began_ms: u64,
    due_ms: u64,
}

impl ProbeRounds {
    /// The number of the next round: one more than our own, or the one that
    /// others are in.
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

    /// When the next round begins instead, if somebody else has begun it: as
    /// soon as three quarters of the period are over. Not earlier, because a
    /// clock that runs too fast must not drive everybody on.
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

    /// For the next ping.
    pub(super) fn next_seq(&mut self) -> u32 {
        self.last_seq = self.last_seq.wrapping_add(1);
        self.last_seq
    }
}

impl GossipEngine {
    pub(super) fn handle_round_timer(&mut self) {
        let now = self.timers.now();
        // One that was brought forward leaves its first timer behind.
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

    /// All probe at the same moments by that, so nobody waits for two periods
    /// to be probed.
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
        // Who is far ahead is joined at the end of the round.
        rounds.observe_seq((first + 9) << SEQ_BITS);
        assert_eq!(rounds.bring_forward(2_300, 800), None);
        assert_eq!(rounds.begin(2_400, 800), first + 9);
    }
}
