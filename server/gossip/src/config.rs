use crate::GossipError;

/// Periods and fan-outs. [`Config::lan`] is the default, and what managers and
/// nodes use: there is no setting, because members with different periods
/// would judge each other by different measures.
///
/// # Why these numbers
///
/// A death is known to all after the wait for the *first probe*, that *probe*,
/// *doubt*, *suspicion* and *dissemination*.
/// - In each round a member is probed by exactly one other, and all begin a
///   round together, so the first probe comes within one period (750 ms), after
///   half of it on average. If each chose by chance, 1 in 100 deaths would wait
///   longer than 4.6 periods, whatever the size of the pool. Out of step it would
///   be up to two periods, and the same average would take a sixth more packets.
/// - Packets are small: a ping is about 50 bytes and an ack 44. So a quiet pool
///   sends a tenth less than memberlist's.
/// - In a probe there are four direct pings (at 0, 190, 380 and 507 ms) and
///   three indirect ones, so that with a fifth of the packets lost three probes
///   in a thousand fail by chance, not one in thirteen.
/// - A failed probe is a doubt of 0.6 s first, told to ten others only, who
///   have tried five pings after 0.35 s. Where one gets an answer it is over, so
///   hardly any loss by chance reaches the pool.
/// - The suspicion lasts 0.5 s when three others had no answer either, and 5 s
///   when nobody said so: a member with a sick line waits long and hears the
///   refutation. It is long enough for the suspicion to go ahead of its end.
/// - Nobody declares another member down without a failed probe of its own,
///   and meanwhile it asks the suspect every 200 ms. The time of a suspicion
///   therefore need not grow with the pool: it need not cover the spread of
///   the refutation to all, only one answer to those who judge.
/// - `cargo xtask bench gossip` measures all this; `server/bench/FIGURES.md` has the
///   figures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipConfig {
    /// One member is probed in each period.
    pub probe_period_ms: u64,
    /// A direct probe without an answer for this long is repeated, and retried
    /// through others.
    pub probe_timeout_ms: u64,
    /// How long others are asked about a member that answers no probe before
    /// it is suspected.
    pub pre_suspicion_ms: u64,
    /// A suspect that has not refuted for this long is down, when enough
    /// others have confirmed.
    pub suspect_min_ms: u64,
    /// The same when nobody has confirmed.
    pub suspect_max_ms: u64,
    /// Confirmations that make a suspicion shortest.
    pub confirmations: usize,
    /// A suspect is told and asked this often by who accuses it.
    pub accuse_period_ms: u64,
    /// Members asked for an indirect probe.
    pub indirect_probes: usize,
    /// News is pushed this often while there is any.
    pub gossip_period_ms: u64,
    /// Members that news is pushed to, and down members contacted, at a time.
    pub fan_out: usize,
    /// How often seeds and down members are contacted.
    pub contact_period_ms: u64,
    /// How often what is known is compared with one random member.
    pub exchange_period_ms: u64,
    /// How long a member that is down or has left is remembered. The last 64
    /// that went down are remembered for good, and contacted ever more seldom.
    pub forget_after_s: u64,
}

impl Default for GossipConfig {
    fn default() -> Self {
        Self::lan()
    }
}

impl GossipConfig {
    /// A local network. The reasons are above.
    pub const fn lan() -> Self {
        Self {
            probe_period_ms: 750,
            probe_timeout_ms: 190,
            pre_suspicion_ms: 600,
            suspect_min_ms: 500,
            suspect_max_ms: 5_000,
            confirmations: 3,
            accuse_period_ms: 200,
            indirect_probes: 3,
            gossip_period_ms: 200,
            fan_out: 3,
            contact_period_ms: 2_000,
            exchange_period_ms: 15_000,
            forget_after_s: 259_200,
        }
    }

    /// How long a probe takes that has no answer: its four pings, and as long
    /// again as between the last two for the answer.
    pub(crate) fn probe_duration_ms(&self) -> u64 {
        (self.probe_timeout_ms * 10 / 3).min(self.probe_period_ms)
    }

    pub(crate) fn forget_ms(&self) -> u64 {
        self.forget_after_s.saturating_mul(1_000)
    }

    pub(crate) fn validate(&self) -> Result<(), GossipError> {
        let periods = [
            self.probe_timeout_ms,
            self.pre_suspicion_ms,
            self.suspect_min_ms,
            self.accuse_period_ms,
            self.gossip_period_ms,
            self.contact_period_ms,
            self.exchange_period_ms,
            self.forget_after_s,
        ];
        if periods.contains(&0) {
            return Err(GossipError::InvalidConfig("a period of 0 is not possible"));
        }
        if self.probe_period_ms < self.probe_timeout_ms.saturating_mul(2) {
            return Err(GossipError::InvalidConfig(
                "probe_period_ms must be at least twice probe_timeout_ms, \
                 so that indirect probes have their time",
            ));
        }
        if self.suspect_max_ms < self.suspect_min_ms {
            return Err(GossipError::InvalidConfig(
                "suspect_max_ms must not be less than suspect_min_ms",
            ));
        }
        if self.indirect_probes == 0 || self.fan_out == 0 || self.confirmations == 0 {
            return Err(GossipError::InvalidConfig("a fan-out of 0 is not possible"));
        }
        Ok(())
    }
}

/// How often one member passes one piece of news on.
///
/// A member is missed by `k` random transmissions of each of `n` members with
/// probability `e^-kp`, when `p` of the packets arrive, so any of them by
/// `n·e^-kp`. With `k = 1.5·ln n + 8` that is 1 in 30,000 at 100 members, and 1
/// in 600 at 1,000 members and a loss of 30 %; who missed one finds out by itself
/// seconds later, which is too late for those who wait for it.
pub(crate) fn retransmit_limit(members: usize) -> u8 {
    let limit = (1.5 * ((members + 1) as f64).ln()).ceil() + 8.0;
    limit.clamp(9.0, 30.0) as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn news_is_repeated_more_often_in_a_larger_pool() {
        assert_eq!(retransmit_limit(3), 11);
        assert!(retransmit_limit(5_000) > retransmit_limit(100));
    }

    #[test]
    fn settings_that_leave_no_time_are_refused() {
        let late = GossipConfig {
            probe_timeout_ms: 400,
            ..GossipConfig::lan()
        };
        let message = late.validate().unwrap_err().to_string();
        assert!(message.contains("probe_period_ms"), "{message}");
        let short = GossipConfig {
            suspect_max_ms: 1,
            ..GossipConfig::lan()
        };
        assert!(short.validate().is_err());
        assert!(GossipConfig::lan().validate().is_ok());
    }
}
