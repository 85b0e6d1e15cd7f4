//! The requests of API keys by UTC day, and the endpoints that they call.
//!
//! Usage is stored by the key's name, so that it continues through a rotation. A fleet's day is
//! split into shards by that name, and each shard is one packed record. So a key costs a few bytes a
//! day, an update rewrites little, and the oldest day can be dropped like a window of statistics.

mod callers;
mod query;
mod store;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{CountedEndpoint, DAY_MS, Millis, format_date};

pub use callers::{CallerTable, MAX_CALLER_PAIRS};
pub use query::{CallerSummary, KeyActivity, PeriodUsage};
pub(crate) use store::UsageStore;
pub use store::{UsageBlockKey, UsageKind};

pub const USAGE_SHARDS: u8 = 32;

/// The number of a UTC day since 1970.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Day(pub u64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageCounts {
    pub requests: u64,
    /// The responses with a status of 400 or above.
    pub errors: u64,
    /// The errors that the gateway made itself, for a missing role or a limit.
    pub rejections: u64,
}

/// The fleet's day and the shard in which a key's usage is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UsageSlot {
    pub shard: u8,
    pub day: Day,
}

/// The usage that is added to one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageBatch {
    pub totals: BTreeMap<String, UsageCounts>,
    pub callers: CallerTable,
}

impl Day {
    pub fn of(time_ms: Millis) -> Self {
        Self(time_ms / DAY_MS)
    }

    pub fn start_ms(self) -> Millis {
        self.0.saturating_mul(DAY_MS)
    }

    /// The period of `count` days that ends with this one.
    pub fn last(self, count: u64) -> DayRange {
        DayRange {
            first: Self((self.0 + 1).saturating_sub(count)),
            last: self,
        }
    }
}

impl std::fmt::Display for Day {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&format_date(self.start_ms()))
    }
}

/// Includes both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DayRange {
    pub first: Day,
    pub last: Day,
}

impl DayRange {
    pub fn days(self) -> impl Iterator<Item = Day> {
        (self.first.0..=self.last.0).map(Day)
    }
}

impl UsageCounts {
    fn subtract(&mut self, other: Self) {
        self.requests = self.requests.saturating_sub(other.requests);
        self.errors = self.errors.saturating_sub(other.errors);
        self.rejections = self.rejections.saturating_sub(other.rejections);
    }

    pub fn add(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.rejections = self.rejections.saturating_add(other.rejections);
    }
}

impl UsageSlot {
    /// Requests without a named key are stored in the first shard.
    pub fn of(key_name: Option<&str>, day: Day) -> Self {
        let shard = key_name.map_or(0, |name| Sha256::digest(name)[0] % USAGE_SHARDS);
        Self { shard, day }
    }
}

impl UsageBatch {
    pub fn add(
        &mut self,
        key_name: Option<&str>,
        endpoint: Option<CountedEndpoint>,
        counts: UsageCounts,
    ) {
        if let Some(name) = key_name {
            self.totals.entry(name.into()).or_default().add(counts);
        }
        if let Some(endpoint) = endpoint {
            self.callers.add(endpoint, key_name, counts);
        }
    }
}
