//! A limit's settings, and the decision about one request.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{MILLISECOND, Micros, seconds};

/// A busy node leases the tokens for this much time at once.
pub(crate) const LEASE_SPAN: Micros = 100 * MILLISECOND;
const MIN_PER_SECOND: f64 = 1e-9;
const MAX_PER_SECOND: f64 = 1e9;
const MAX_CAPACITY: f64 = 1e12;

/// A token bucket's rate and capacity. Each message carries it, so an owner needs no configuration, and nodes on different versions
/// share their buckets.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct RateLimit {
    per_second: f64,
    capacity: f64,
    allows_on_failure: bool,
}

impl RateLimit {
    /// Returns `None` if the rate is not positive. The capacity is raised to the tokens of 100 ms, because nodes collect their tokens
    /// in batches, and a smaller bucket would overflow in between.
    pub fn new(per_second: f64, capacity: u64) -> Option<Self> {
        (per_second > 0.0).then(|| {
            let per_second = per_second.clamp(MIN_PER_SECOND, MAX_PER_SECOND);
            let min_capacity = (per_second * seconds(LEASE_SPAN)).max(1.0);
            Self {
                per_second,
                capacity: (capacity as f64).clamp(min_capacity, MAX_CAPACITY),
                allows_on_failure: false,
            }
        })
    }

    /// Lets nodes that are cut off from the fleet admit the whole limit, instead of their share of it.
    #[must_use]
    pub fn allowing_on_failure(self) -> Self {
        Self {
            allows_on_failure: true,
            ..self
        }
    }

    /// Whether a limit that arrived in a packet is one that [`Self::new`] can return.
    pub(crate) fn is_valid(self) -> bool {
        (MIN_PER_SECOND..=MAX_PER_SECOND).contains(&self.per_second)
            && (1.0..=MAX_CAPACITY).contains(&self.capacity)
    }

    pub(crate) fn capacity(self) -> f64 {
        self.capacity
    }

    /// The share of the capacity that is refilled in a second.
    pub(crate) fn refill_per_second(self) -> f64 {
        self.per_second / self.capacity
    }

    /// The most tokens that a node holds in advance. It is 0 below ten a second, which keeps small limits exact.
    pub(crate) fn max_lease(self) -> u32 {
        (self.per_second * seconds(LEASE_SPAN)) as u32
    }

    /// The limit for nodes that are cut off, and make up `share` of the fleet.
    pub(crate) fn for_share(self, share: f64) -> Self {
        let share = if self.allows_on_failure { 1.0 } else { share };
        Self {
            per_second: self.per_second * share,
            capacity: (self.capacity * share).max(1.0),
            ..self
        }
    }
}

/// Whether a request may pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Allow {
        /// An estimate of the tokens that are left in the whole fleet.
        remaining: u64,
    },
    Reject {
        /// The time until the next token, which another client of the same bucket may take first.
        retry_after: Duration,
    },
}

impl Decision {
    pub fn is_allowed(self) -> bool {
        matches!(self, Self::Allow { .. })
    }
}
