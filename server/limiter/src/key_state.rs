//! One key on the node that receives its requests: its demand, its leased tokens and its waiting requests.

use std::collections::VecDeque;
use std::time::Duration;

use crate::limit::LEASE_SPAN;
use crate::{
    Decision, MILLISECOND, Member, MemberId, Micros, RateLimit, SECOND, WaiterId, seconds,
};

/// The time constant of the moving average of a key's requests.
const DEMAND_WINDOW: Micros = 250 * MILLISECOND;
/// From this many requests a second on one node, a key leases its tokens in advance.
const BUSY_PER_SECOND: f64 = 20.0;
/// The time constant of a second average, which a burst barely raises.
const SUSTAINED_WINDOW: Micros = SECOND;
/// Demand above this multiple of the sustained demand is a burst. Steady requests fall below it after 0.6 s.
const BURST_FACTOR: f64 = 2.0;
/// A key's state is dropped after this long without requests.
const IDLE_TIMEOUT: Micros = 2 * SECOND;

/// Tokens that the owner has already deducted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lease {
    pub tokens: u32,
    pub expires: Micros,
    /// `None` if the tokens came from the fallback bucket.
    pub owner: Option<Member>,
}

/// The bucket's level in the latest grant.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReportedLevel {
    pub owner: Option<MemberId>,
    pub at: Micros,
    pub used: f64,
    pub retry_after: Micros,
}

#[derive(Debug)]
pub(crate) struct KeyState {
    pub limit: RateLimit,
    /// Requests a second, as of `last_request`.
    demand: f64,
    sustained_demand: f64,
    last_request: Micros,
    /// Oldest first.
    pub leases: VecDeque<Lease>,
    /// The tokens of the acquires in flight. It is at least the number of waiters.
    pub requested: u32,
    pub waiters: VecDeque<WaiterId>,
    /// Set while the latest grant had fewer tokens than requested. No acquire is sent before this time.
    pub exhausted_until: Option<Micros>,
    pub level: ReportedLevel,
}

impl KeyState {
    pub fn new(limit: RateLimit) -> Self {
        Self {
            limit,
            demand: 0.0,
            sustained_demand: 0.0,
            last_request: 0,
            leases: VecDeque::new(),
            requested: 0,
            waiters: VecDeque::new(),
            exhausted_until: None,
            level: ReportedLevel::default(),
        }
    }

    pub fn record_request(&mut self, now: Micros, limit: RateLimit) {
        self.demand = self.demand(now) + 1.0 / seconds(DEMAND_WINDOW);
        self.sustained_demand = self.sustained_demand * self.decay(now, SUSTAINED_WINDOW)
            + 1.0 / seconds(SUSTAINED_WINDOW);
        self.last_request = now;
        if self.limit != limit {
            (self.limit, self.exhausted_until) = (limit, None);
        }
    }

    pub fn demand(&self, now: Micros) -> f64 {
        self.demand * self.decay(now, DEMAND_WINDOW)
    }

    fn decay(&self, now: Micros, window: Micros) -> f64 {
        let age = now.saturating_sub(self.last_request);
        (-(age as f64) / window as f64).exp()
    }

    /// How many tokens to hold in advance. It is 0 unless the key is busy. A burst leases none until it has emptied the bucket,
    /// because the tokens left over on one node would be missing on another.
    pub fn lease_target(&self) -> u32 {
        let is_burst = self.demand > BURST_FACTOR * self.sustained_demand;
        if self.demand < BUSY_PER_SECOND || (is_burst && self.exhausted_until.is_none()) {
            return 0;
        }
        let demanded = (self.demand * seconds(LEASE_SPAN)).ceil() as u32;
        demanded.min(self.limit.max_lease())
    }

    pub fn leased_tokens(&self, now: Micros) -> u32 {
        let valid = self.leases.iter().filter(|it| it.expires > now);
        valid.fold(0, |sum, it| sum.saturating_add(it.tokens))
    }

    /// Takes the token that expires first, and returns the decision if there was one.
    pub fn take_token(&mut self, now: Micros) -> Option<Decision> {
        let index = self.leases.iter().position(|it| it.expires > now)?;
        self.leases[index].tokens -= 1;
        if self.leases[index].tokens == 0 {
            self.leases.remove(index);
        }
        let unleased = (1.0 - self.estimated_used(now)) * self.limit.capacity();
        // The level arrived as an f32, so a whole number of tokens may be slightly too small.
        let remaining = (unleased + 0.001) as u64 + u64::from(self.leased_tokens(now));
        Some(Decision::Allow { remaining })
    }

    pub fn rejection(&self, now: Micros) -> Decision {
        let next_token = self.level.at.saturating_add(self.level.retry_after);
        let retry_after = next_token
            .max(self.exhausted_until.unwrap_or(0))
            .saturating_sub(now);
        Decision::Reject {
            retry_after: Duration::from_micros(retry_after),
        }
    }

    pub fn is_backing_off(&self, now: Micros) -> bool {
        self.exhausted_until.is_some_and(|it| now < it)
    }

    /// The share of the bucket that is in use, if no other node has taken tokens since the latest grant.
    pub fn estimated_used(&self, now: Micros) -> f64 {
        let age = seconds(now.saturating_sub(self.level.at));
        (self.level.used - age * self.limit.refill_per_second()).max(0.0)
    }

    pub fn is_idle(&self, now: Micros) -> bool {
        now.saturating_sub(self.last_request) >= IDLE_TIMEOUT && self.requested == 0
    }
}
