//! The buckets that a node holds as their owner or deputy. A missing bucket is a full one.

use indexmap::IndexMap;
use rand::RngExt as _;
use rand::rngs::SmallRng;

use crate::message::{BucketUpdate, MAX_USED};
use crate::{BucketKey, Micros, RateLimit, SECOND, seconds};

/// A full table evicts the least valuable of this many random entries.
pub(crate) const EVICTION_SAMPLES: usize = 8;
/// Absorbs rounding errors, which would otherwise withhold a bucket's last token.
const TOKEN_EPSILON: f64 = 1e-4;

/// A token bucket whose level is a share of its capacity, so that it stays meaningful when a version changes the limit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bucket {
    /// 0 if the bucket is full, and 1 if it is empty.
    used: f64,
    refill_per_second: f64,
    updated: Micros,
    /// Granted minus released since the last update to the other replica.
    unreplicated: f32,
    /// A hash of the nodes that are known to have this bucket, or 0 before its first replication.
    pub replicas_hash: u32,
    has_rejected: bool,
    pub is_queued_for_replication: bool,
}

impl Bucket {
    pub fn used(&self, now: Micros) -> f64 {
        let refilled = seconds(now.saturating_sub(self.updated)) * self.refill_per_second;
        (self.used - refilled).max(0.0)
    }

    /// Whether the bucket is full now, and no consumption remains to be replicated.
    pub fn is_idle(&self, now: Micros) -> bool {
        self.used(now) == 0.0 && !self.is_queued_for_replication
    }

    /// A raised limit counts for the whole idle time, because the time of the change is unknown.
    fn refill(&mut self, now: Micros, refill_per_second: f64) {
        self.refill_per_second = self.refill_per_second.max(refill_per_second);
        self.used = self.used(now);
        self.has_rejected &= self.used > 0.0;
        (self.updated, self.refill_per_second) = (now, refill_per_second);
    }

    /// Takes up to `tokens`, and returns how many there were. A bucket that is new to this node first takes on the level `known_used`.
    pub fn take(&mut self, now: Micros, limit: RateLimit, tokens: u32, known_used: f64) -> u32 {
        self.refill(now, limit.refill_per_second());
        // A deputy must ignore it, or the owner's next update would count the same tokens again.
        if self.used == 0.0 || self.replicas_hash == 0 {
            self.used = self.used.max(known_used.min(1.0));
        }
        let available = (1.0 - self.used) * limit.capacity() + TOKEN_EPSILON;
        let granted = tokens.min(available as u32);
        self.consume(f64::from(granted) / limit.capacity());
        self.has_rejected |= granted < tokens;
        granted
    }

    pub fn release(&mut self, now: Micros, limit: RateLimit, tokens: u32) {
        self.refill(now, limit.refill_per_second());
        self.consume(-self.used.min(f64::from(tokens) / limit.capacity()));
    }

    fn consume(&mut self, share: f64) {
        self.used += share;
        self.unreplicated += share as f32;
    }

    /// The time until the bucket has a token.
    pub fn retry_after(&self, now: Micros, limit: RateLimit) -> Micros {
        let missing = self.used(now) - (1.0 - 1.0 / limit.capacity());
        (missing / limit.refill_per_second() * SECOND as f64).ceil() as Micros
    }

    /// Returns the update for the other replica, and starts counting the next one.
    pub fn take_update(&mut self, now: Micros, key: BucketKey) -> BucketUpdate {
        BucketUpdate {
            key,
            used: self.used(now) as f32,
            consumed: std::mem::take(&mut self.unreplicated),
            refill_per_second: self.refill_per_second as f32,
        }
    }

    /// Adds the other replica's consumption, so that two nodes that both act as the owner share one limit. The other's level
    /// makes up for lost updates, but its debt is its own.
    pub fn merge(&mut self, now: Micros, update: &BucketUpdate) {
        self.refill(now, update.refill_per_second.into());
        let used = self.used + f64::from(update.consumed);
        self.used = used.clamp(update.used.min(1.0).into(), MAX_USED);
    }
}

#[derive(Debug)]
pub(crate) struct BucketTable {
    pub buckets: IndexMap<BucketKey, Bucket>,
    pub evicted: u64,
    max_buckets: usize,
}

impl BucketTable {
    pub fn new(max_buckets: usize) -> Self {
        Self {
            buckets: IndexMap::new(),
            evicted: 0,
            max_buckets: max_buckets.max(1),
        }
    }

    pub fn get_or_insert(
        &mut self,
        now: Micros,
        key: BucketKey,
        random: &mut SmallRng,
    ) -> &mut Bucket {
        if self.buckets.len() >= self.max_buckets && !self.buckets.contains_key(&key) {
            self.evict(now, random);
        }
        self.buckets.entry(key).or_default()
    }

    /// Prefers the buckets whose loss admits the fewest extra requests, so that a flood of new keys mostly evicts itself.
    fn evict(&mut self, now: Micros, random: &mut SmallRng) {
        let value = |index: &usize| {
            let (bucket, used) = (&self.buckets[*index], self.buckets[*index].used(now));
            // The bits of non-negative floats sort as the numbers do.
            (bucket.has_rejected && used > 0.0, used.to_bits())
        };
        let samples = (0..EVICTION_SAMPLES).map(|_| random.random_range(0..self.buckets.len()));
        let removed = samples
            .min_by_key(value)
            .and_then(|it| self.buckets.swap_remove_index(it));
        self.evicted += u64::from(removed.is_some_and(|(_, it)| it.used(now) > 0.0));
    }
}
