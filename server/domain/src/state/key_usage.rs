//! Stores the usage of API keys by day, and drops its oldest days.

use super::{ApplyTransaction, ClusterState};
use crate::{
    ApplyRule, CommandOutput, Day, FleetName, UsageBatch, UsageBlockKey, UsageKind, UsageSlot,
};

/// Usage takes at most the size limit of the statistics divided by this, so that many keys cannot
/// displace what alarms and rollouts read.
const USAGE_SHARE_DIVISOR: u64 = 4;
/// One tick drops at most this many days.
const MAX_DROPPED_DAYS: usize = 8;

impl ClusterState {
    pub(super) fn has_usage_to_evict(&self) -> bool {
        self.key_usage.bytes() > self.retained_usage_bytes()
    }

    /// The size of the usage, as far as it is within its share.
    pub(super) fn retained_usage_bytes(&self) -> u64 {
        let share_bytes = self.series_meta.max_bytes / USAGE_SHARE_DIVISOR;
        self.key_usage.bytes().min(share_bytes)
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn record_daily_usage(
        &mut self,
        fleet: &FleetName,
        batches: &[(UsageSlot, UsageBatch)],
    ) -> CommandOutput {
        self.settle_usage_start();
        for kind in UsageKind::ALL {
            let first_day = Day::of(self.state.usage_known_since(kind, self.now));
            for (slot, batch) in batches {
                let key = UsageBlockKey::new(kind, fleet, *slot);
                if slot.day >= first_day {
                    self.state.key_usage.merge(&key, batch);
                }
            }
        }
        CommandOutput::Done
    }

    pub(super) fn tick_key_usage(&mut self) {
        if !self.state.has_rule(ApplyRule::KeyUsage) {
            return;
        }
        self.settle_usage_start();
        let today = Day::of(self.now);
        for kind in UsageKind::ALL {
            let mut oldest = self.state.key_usage.oldest_day(kind);
            oldest.retain(|key| key.day < today.last(kind.retention_days()).first);
            self.drop_usage(oldest);
        }
        for _ in 0..MAX_DROPPED_DAYS {
            if self.state.has_usage_to_evict()
                && let Some(kind) = self.state.key_usage.kind_to_evict(today)
            {
                self.evict_oldest_day(kind);
            }
        }
    }

    fn evict_oldest_day(&mut self, kind: UsageKind) {
        let oldest = self.state.key_usage.oldest_day(kind);
        if let Some(key) = oldest.first() {
            let since_ms = Day(key.day.0 + 1).start_ms().min(self.now);
            self.state.usage_start.insert(kind, since_ms);
        }
        self.drop_usage(oldest);
    }

    /// Counting starts now if the level is new or the statistics were dropped. A start in the future
    /// remains from a clock that was reset.
    pub(super) fn settle_usage_start(&mut self) {
        for kind in UsageKind::ALL {
            let since = &mut self.state.usage_start;
            if since.get(&kind).is_none_or(|since_ms| *since_ms > self.now) {
                since.insert(kind, self.now);
            }
        }
    }

    pub(super) fn remove_key_usage(&mut self, fleet: &FleetName) {
        let keys = self.state.key_usage.keys();
        self.drop_usage(keys.filter(|key| key.fleet == *fleet).cloned().collect());
    }

    fn drop_usage(&mut self, keys: Vec<UsageBlockKey>) {
        for key in keys {
            self.state.key_usage.remove(&key);
        }
    }
}
