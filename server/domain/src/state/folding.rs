//! Adds past minutes to their hours and to the all-time totals. That rewrites those windows of every fleet and blocks all other
//! entries meanwhile, so a tick may stop in the middle of a minute.

use super::{ApplyTransaction, ClusterState};
use crate::series::{
    FOLD_AFTER_MS, HOUR_MS, MINUTE_MS, StoredWindowRef, TieredWindowKey, WindowTier, align_down,
};
use crate::{ApplyRule, FleetName, Millis};

/// Maximum number of minutes that one tick folds. Even an idle group ticks once a minute, so a backlog always shrinks.
const MAX_MINUTES_PER_TICK: usize = 16;
/// A tick stops once the totals that it has added to had this size.
const MAX_TOTAL_BYTES_PER_TICK: u64 = 2 << 20;

/// The fleets for which a minute is folded in one step, by the order of their names.
pub(super) struct FleetRange {
    after: Option<FleetName>,
    through: Option<FleetName>,
}

impl FleetRange {
    pub fn contains(&self, fleet: &FleetName) -> bool {
        self.after.as_ref().is_none_or(|after| fleet > after)
            && self.through.as_ref().is_none_or(|through| fleet <= through)
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn fold_minutes(&mut self) {
        let until = align_down(self.now.saturating_sub(FOLD_AFTER_MS), MINUTE_MS);
        let mut folded_bytes = 0;
        for _ in 0..MAX_MINUTES_PER_TICK {
            let from = self.state.series_meta.folded_until_ms;
            if from == 0 || (from >= until && !self.state.is_folding()) {
                return;
            }
            if !self.state.is_folding() {
                // Skip to the next minute that has data, because the group may have been offline for days.
                let next = self
                    .state
                    .window_refs_from(WindowTier::FleetMinute, from)
                    .next();
                let minute = next.map_or(until, |(key, _)| key.start_ms);
                self.set_folded_until(minute.min(until));
                if minute >= until {
                    return;
                }
            }
            let minute = self.state.series_meta.folded_until_ms;
            let fleets = self.state.next_fleets_to_fold(minute, &mut folded_bytes);
            self.fold_minute(minute, &fleets);
            self.state.last_folded_fleet.set(fleets.through);
            if self.state.is_folding() {
                return;
            }
            self.set_folded_until(minute + MINUTE_MS);
        }
    }

    fn set_folded_until(&mut self, until_ms: Millis) {
        if self.state.series_meta.folded_until_ms != until_ms {
            self.state.series_meta.folded_until_ms = until_ms;
        }
    }

    fn fold_minute(&mut self, minute: Millis, fleets: &FleetRange) {
        self.reclaim_series_slots(minute, fleets);
        let hour = align_down(minute, HOUR_MS);
        for (tier, hour_tier) in [
            (WindowTier::FleetMinute, WindowTier::FleetHour),
            (WindowTier::NodeMinute, WindowTier::NodeHour),
        ] {
            let windows: Vec<_> = self
                .state
                .window_refs_from(tier, minute)
                .take_while(|(key, _)| key.start_ms == minute)
                .filter(|(key, _)| fleets.contains(&key.fleet))
                .map(|(key, window)| (key, window.packed()))
                .collect();
            for (key, window) in windows {
                if tier == WindowTier::FleetMinute {
                    let total = TieredWindowKey::for_fleet(WindowTier::FleetTotal, 0, &key.fleet);
                    self.merge_series(total, &window);
                }
                if self.is_within_retention(hour_tier, hour) {
                    let key = TieredWindowKey::for_node(hour_tier, hour, &key.fleet, key.node_id);
                    self.merge_series(key, &window);
                }
            }
        }
    }
}

impl ClusterState {
    /// Whether the last tick stopped in the middle of a minute.
    pub fn is_folding(&self) -> bool {
        self.last_folded_fleet.is_some()
    }

    /// The fleet's minutes before this time are in its hours and its total.
    pub(crate) fn folded_until_ms(&self, fleet: &FleetName) -> Millis {
        let until_ms = self.series_meta.folded_until_ms;
        match &*self.last_folded_fleet {
            Some(last) if fleet <= last => until_ms + MINUTE_MS,
            _ => until_ms,
        }
    }

    /// Adds the size of their totals to `folded_bytes`.
    fn next_fleets_to_fold(&self, minute: Millis, folded_bytes: &mut u64) -> FleetRange {
        let mut fleets = FleetRange {
            after: Option::clone(&self.last_folded_fleet),
            through: None,
        };
        if !self.has_rule(ApplyRule::PartialFolds) {
            return fleets;
        }
        let windows = self.window_refs_from(WindowTier::FleetMinute, minute);
        for (key, _) in windows.take_while(|(key, _)| key.start_ms == minute) {
            if !fleets.contains(&key.fleet) {
                continue;
            }
            let total = TieredWindowKey::for_fleet(WindowTier::FleetTotal, 0, &key.fleet);
            *folded_bytes += self
                .window_ref(&total)
                .map_or(0, StoredWindowRef::packed_len);
            if *folded_bytes >= MAX_TOTAL_BYTES_PER_TICK {
                fleets.through = Some(key.fleet);
                break;
            }
        }
        fleets
    }
}
