//! Sums the nodes' reports of one fleet's API keys until the leader stores them.

use std::collections::BTreeMap;
use std::ops::Bound;

use krakend_domain::{
    AccessList, ApiKeyUsage, CountedEndpoint, Day, Digest, MAX_ACCESS_BATCH, Millis, UsageBatch,
    UsageCounts, UsageKind, UsageSlot,
};
use krakend_proto::{digest_from, node as wire};

/// One command takes slots until it adds, or makes every manager rewrite, about this much. A small
/// fleet's slots all fit, and a large one's take turns.
const MAX_COMMAND_BYTES: usize = 256 << 10;
/// The estimated size of a key's row.
const ROW_BYTES: usize = 24;
/// Longer methods and paths count as unknown endpoints.
const MAX_ENDPOINT_BYTES: usize = 1_024;

#[derive(Default)]
pub(super) struct PendingUsage {
    /// The totals of each key's life, only of keys that the fleet has.
    lifetimes: BTreeMap<Digest, ApiKeyUsage>,
    /// The key at which the next batch of lifetimes begins.
    next_digest: Digest,
    days: BTreeMap<UsageSlot, UsageBatch>,
    last_slot: UsageSlot,
}

impl PendingUsage {
    pub fn add(&mut self, list: &AccessList, report: &wire::AccessReport, now: Millis) {
        let retained = Day::of(now).last(UsageKind::Callers.retention_days());
        for usage in &report.usage {
            let digest = digest_from("digest", &usage.digest).ok();
            let record = digest.and_then(|digest| list.get(&digest));
            if let Some(record) = record {
                self.lifetimes
                    .entry(record.entry.digest)
                    .or_default()
                    .add(ApiKeyUsage {
                        requests: usage.requests,
                        errors: usage.errors,
                        last_used_ms: usage.last_used_ms,
                    });
            }
            let name = record.and_then(|record| record.entry.key_name());
            // A node's clock may be wrong, and must not create any number of days.
            let day = Day::of(usage.last_used_ms).clamp(retained.first, retained.last);
            let batch = self.days.entry(UsageSlot::of(name, day)).or_default();
            let counts = UsageCounts {
                requests: usage.requests,
                errors: usage.errors,
                rejections: usage.rejections,
            };
            let is_too_long = usage.method.len() + usage.path.len() > MAX_ENDPOINT_BYTES;
            let mut endpoint = None;
            if is_too_long || !report.names_endpoints {
                batch.callers.add_unattributed(usage.requests);
            } else if !usage.path.is_empty() {
                endpoint = Some(CountedEndpoint::new(&usage.method, &usage.path));
            }
            batch.add(name, endpoint, counts);
        }
    }

    /// Takes one batch, which bounds the rate of the log. The other keys follow in turn.
    pub fn take_lifetimes(&mut self) -> Vec<(Digest, ApiKeyUsage)> {
        let later = self.lifetimes.range(self.next_digest..);
        let in_turn = later.chain(self.lifetimes.range(..self.next_digest));
        let batch = Vec::from_iter(
            in_turn
                .take(MAX_ACCESS_BATCH)
                .map(|(digest, usage)| (*digest, *usage)),
        );
        for (digest, _) in &batch {
            self.lifetimes.remove(digest);
            self.next_digest = *digest;
        }
        batch
    }

    /// Takes the next slots in turn. `stored_bytes` returns the size that a slot has in the state.
    pub fn take_days(
        &mut self,
        stored_bytes: impl Fn(UsageSlot) -> usize,
    ) -> Vec<(UsageSlot, UsageBatch)> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while bytes < MAX_COMMAND_BYTES
            && let Some(slot) = self.next_slot()
            && let Some(mut batch) = self.days.remove(&slot)
        {
            batch.callers.trim();
            bytes +=
                stored_bytes(slot) + (batch.totals.len() + batch.callers.pair_count()) * ROW_BYTES;
            self.last_slot = slot;
            taken.push((slot, batch));
        }
        taken
    }

    fn next_slot(&self) -> Option<UsageSlot> {
        let later = self
            .days
            .range((Bound::Excluded(self.last_slot), Bound::Unbounded));
        let (slot, _) = later.chain(&self.days).next()?;
        Some(*slot)
    }
}

#[cfg(test)]
mod tests {
    use krakend_domain::{DAY_MS, USAGE_SHARDS};

    use super::*;

    #[test]
    fn large_slots_take_turns_although_all_are_refilled() {
        let mut pending = PendingUsage::default();
        let mut shards = Vec::new();
        for _ in 0..USAGE_SHARDS {
            for shard in 0..USAGE_SHARDS {
                pending
                    .days
                    .entry(UsageSlot { shard, day: Day(1) })
                    .or_default();
            }
            let taken = pending.take_days(|_| MAX_COMMAND_BYTES);
            shards.extend(taken.iter().map(|(slot, _)| slot.shard));
        }
        assert_eq!(shards, Vec::from_iter(0..USAGE_SHARDS));
    }

    #[test]
    fn a_wrong_clock_counts_within_the_retained_days() {
        let usage = |last_used_ms| wire::ApiKeyUsage {
            requests: 1,
            last_used_ms,
            ..wire::ApiKeyUsage::default()
        };
        let report = wire::AccessReport {
            usage: vec![usage(0), usage(99 * DAY_MS), usage(u64::MAX)],
            ..wire::AccessReport::default()
        };
        let mut pending = PendingUsage::default();
        pending.add(&AccessList::default(), &report, 100 * DAY_MS);
        let taken = pending.take_days(|_| 0);
        assert_eq!(
            Vec::from_iter(taken.iter().map(|(slot, _)| slot.day.0)),
            [71, 99, 100]
        );
    }
}
