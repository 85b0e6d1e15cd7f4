//! The timing and fan-out parameters of the gossip protocol, with the reasons for their values.

use crate::GossipError;

/// Gossip periods and fan-outs. Managers and nodes use the default, [`GossipConfig::lan`]. Operators cannot change it, because
/// members with different periods would apply different failure criteria to each other.
///
/// # Why these numbers
///
/// The time until all members know of a failure is the sum of the wait for the *first probe*, that *probe*, the *pre-suspicion*
/// check, the *suspicion* and the *dissemination*.
/// - In each round a member is probed by exactly one other, and all members begin a round together, so the first probe comes
///   within one period (750 ms), and after half a period on average. With random targets, 1 in 100 failures would wait longer
///   than 4.6 periods, whatever the size of the pool. With unsynchronised rounds the wait would be up to two periods, and the
///   same average would take a sixth more packets.
/// - Packets are small: a ping is about 50 bytes and an ack 44. An idle pool therefore sends a tenth less than with memberlist.
/// - A probe consists of four direct pings (at 0, 190, 380 and 507 ms) and three indirect ones, so that at 20 % packet loss three
///   probes in a thousand fail by chance, instead of one in thirteen.
/// - A failed probe first starts a pre-suspicion check of 0.6 s. It involves only ten other members, which each send five pings
///   within 0.35 s. A single ack ends the check, so random loss hardly ever causes a pool-wide suspicion.
/// - The suspicion lasts 0.5 s if three other members got no ack either, and 5 s without any confirmation, so that a member with
///   a bad network link waits long enough to receive the refutation. The minimum lets the suspicion spread ahead of its outcome.
/// - A member declares another one down only after its own probe has failed, and pings the suspect every 200 ms until then. The
///   suspicion timeout therefore need not grow with the pool: it only has to cover one ack to the accusers, and not the spread of
///   the refutation to all members.
/// - `cargo xtask bench gossip` measures all this; the results are in `server/tools/bench/FIGURES.md`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipConfig {
    /// One member is probed in each period.
    pub probe_period_ms: u64,
    /// A direct ping that gets no ack for this long is repeated, and later retried through other members.
    pub probe_timeout_ms: u64,
    /// How long other members get to reach the target of a failed probe before it becomes a suspect.
    pub pre_suspicion_ms: u64,
    /// The suspicion timeout with enough confirmations. A suspect that has not refuted by then is declared down.
    pub suspect_min_ms: u64,
    /// The suspicion timeout without any confirmation.
    pub suspect_max_ms: u64,
    /// The number of confirmations that reduces the suspicion timeout to its minimum.
    pub confirmations: usize,
    /// How often an accuser pings a suspect and notifies it of the suspicion.
    pub accuse_period_ms: u64,
    /// The number of members that are used for an indirect probe.
    pub indirect_probes: usize,
    /// How often pending membership updates are pushed to other members.
    pub gossip_period_ms: u64,
    /// How many members receive each push of updates, and how many down members are contacted at a time.
    pub fan_out: usize,
    /// How often seeds and down members are contacted.
    pub contact_period_ms: u64,
    /// How often the member list is compared with that of one random member.
    pub exchange_period_ms: u64,
    /// How long a member that is down or has left is remembered. The last 64 that went down are remembered indefinitely, and
    /// contacted less and less often.
    pub forget_after_s: u64,
}

impl Default for GossipConfig {
    fn default() -> Self {
        Self::lan()
    }
}

impl GossipConfig {
    /// The values for a local network. The documentation of [`GossipConfig`] explains them.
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

    /// The duration of a probe that gets no ack: its four pings, plus a final wait as long as the gap between the last two.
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

/// Returns how many times a member transmits each update.
///
/// If each of `n` members makes `k` random transmissions and a fraction `p` of the packets arrives, a given member misses the
/// update with probability `e^-kp`, and some member misses it with `n·e^-kp`. With `k = 1.5·ln n + 8` that is 1 in 30,000 at 100
/// members, and 1 in 600 at 1,000 members and 30 % loss. A member that missed an update finds out by itself seconds later, which
/// is too late for callers that wait for it.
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
