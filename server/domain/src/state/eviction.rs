//! Evicts statistics windows that exceed the size limit: old history first, and what alarms and rollouts read last.

use super::series::MAX_DROPPED_PER_TICK;
use super::{ApplyTransaction, ClusterState};
use crate::series::{HOUR_MS, MINUTE_MS, TieredWindowKey, WindowTier};
use crate::{ApplyRule, Millis};

/// The windows of some tiers that are older than an age.
struct EvictionStage {
    tiers: &'static [WindowTier],
    min_age_ms: u64,
}

const HOURS: &[WindowTier] = &[WindowTier::NodeHour, WindowTier::FleetHour];
const MINUTES: &[WindowTier] = &[
    WindowTier::NodeDetail,
    WindowTier::NodeMinute,
    WindowTier::FleetMinute,
];

/// The order of eviction. Windows that belong to no stage go last. A rollout's baseline reads the last two hours by the minute and
/// the last day by the hour, and alarms read the last minutes.
const STAGES: &[EvictionStage] = &[
    EvictionStage {
        tiers: HOURS,
        min_age_ms: 7 * 24 * HOUR_MS,
    },
    EvictionStage {
        tiers: MINUTES,
        min_age_ms: 2 * HOUR_MS,
    },
    EvictionStage {
        tiers: &[WindowTier::NodeDetail],
        min_age_ms: 20 * MINUTE_MS,
    },
    EvictionStage {
        tiers: HOURS,
        min_age_ms: 25 * HOUR_MS,
    },
    EvictionStage {
        tiers: MINUTES,
        min_age_ms: 15 * MINUTE_MS,
    },
    EvictionStage {
        tiers: HOURS,
        min_age_ms: 75 * MINUTE_MS - 1,
    },
];

/// Below feature level 13 only the last two stages exist.
const STAGES_BEFORE_LEVEL_13: usize = 2;

impl ApplyTransaction<'_> {
    /// Evicts windows until the statistics fit their size limit.
    pub(super) fn enforce_statistics_limit(&mut self) {
        let mut evicted = 0;
        while evicted < MAX_DROPPED_PER_TICK
            && let Some(key) = self.state.next_window_to_evict(self.now)
        {
            self.drop_series(key);
            evicted += 1;
        }
        if evicted > 0 {
            self.state.series_meta.evicted += evicted as u64;
        }
    }
}

impl ClusterState {
    /// Whether the next tick would evict windows, or days of usage.
    pub fn has_windows_to_evict(&self) -> bool {
        self.has_usage_to_evict() || self.next_window_to_evict(self.meta.time_ms).is_some()
    }

    /// Chooses by stage, then oldest first, then most detailed first.
    fn next_window_to_evict(&self, now: Millis) -> Option<TieredWindowKey> {
        // Usage beyond its share is evicted by itself, and must not cost windows meanwhile.
        if self.series.bytes() + self.retained_usage_bytes() <= self.series_meta.max_bytes {
            return None;
        }
        let tiers = WindowTier::ALL.into_iter();
        let tiers = tiers.filter(|tier| tier.retention_ms().is_some());
        let oldest = tiers.filter_map(|tier| self.oldest_window_key(tier));
        let evictable = oldest.filter(|key| !self.is_unfolded(key));
        evictable.min_by_key(|key| (self.eviction_stage(key, now), key.start_ms, key.tier))
    }

    /// Whether the window has not been added to the hourly and all-time totals yet, so that evicting it would lose requests.
    fn is_unfolded(&self, key: &TieredWindowKey) -> bool {
        matches!(key.tier, WindowTier::NodeMinute | WindowTier::FleetMinute)
            && key.start_ms >= self.series_meta.folded_until_ms
    }

    fn eviction_stage(&self, key: &TieredWindowKey, now: Millis) -> usize {
        let stages = if !self.has_rule(ApplyRule::Budget) {
            &STAGES[STAGES.len() - STAGES_BEFORE_LEVEL_13..]
        } else if self.unconfirmed_budget().is_some() {
            // New windows take the space of minutes, which expire within a day anyway and whose requests remain in the hours.
            &STAGES[1..]
        } else {
            STAGES
        };
        let age_ms = now.saturating_sub(key.start_ms);
        let stage = stages
            .iter()
            .position(|stage| stage.tiers.contains(&key.tier) && age_ms > stage.min_age_ms);
        stage.unwrap_or(stages.len())
    }
}
