//! Evicts stale series from a fleet's all-time total, which holds a limited number of series. When new series need slots, those
//! that no longer occur in any window are merged into `(other)`.

use std::collections::BTreeSet;

use super::ApplyTransaction;
use super::folding::FleetRange;
use crate::series::{
    HOUR_MS, OTHER_SERIES, PackedWindow, SeriesKind, SeriesName, TieredWindowKey, WindowTier,
    align_down,
};
use crate::{ClusterState, FleetName, Millis};

/// A series counts as stale only if it is absent from hourly statistics that span at least this long. If the size limit has left
/// a shorter span, its absence proves nothing.
const MIN_HISTORY_MS: u64 = 24 * HOUR_MS;

impl ApplyTransaction<'_> {
    /// Evicts unused series from each fleet's all-time total if adding this minute's statistics would exceed the series limit.
    /// Must be called before the minute is added.
    pub(super) fn reclaim_series_slots(&mut self, minute: Millis, fleets: &FleetRange) {
        let windows = self.state.window_refs_from(WindowTier::FleetMinute, minute);
        let windows = windows.take_while(|(key, _)| key.start_ms == minute);
        let names: Vec<_> = windows.map(|(key, _)| key.fleet).collect();
        for fleet in names.into_iter().filter(|name| fleets.contains(name)) {
            let key = TieredWindowKey::for_fleet(WindowTier::FleetTotal, 0, &fleet);
            let total = self.state.series(&key);
            if let Some(total) =
                total.filter(|it| self.state.is_first_overflow_in_hour(&fleet, minute, it))
            {
                self.evict_stale_series(&fleet, minute, key, &total);
            }
        }
    }

    fn evict_stale_series(
        &mut self,
        fleet: &FleetName,
        minute: Millis,
        key: TieredWindowKey,
        total: &PackedWindow,
    ) {
        let open_minutes = self.state.windows_from(WindowTier::FleetMinute, minute);
        let open_minutes: Vec<_> = open_minutes
            .filter(|(key, _)| key.fleet == *fleet)
            .collect();
        let stale = self.state.stale_series_names(fleet, total, &open_minutes);
        if stale.is_empty() {
            return;
        }
        // Queries merge unaggregated minutes into the all-time total, and count series over the limit as `(other)`. Store those
        // series as `(other)` now; otherwise they would take the freed slots, and the `(other)` counter would decrease.
        let visible = open_minutes.iter().fold(total.clone(), |sum, (_, it)| {
            sum.merge_within(it, self.state.series_limit(WindowTier::FleetTotal))
        });
        let visible: BTreeSet<_> = visible.series().map(|series| series.key()).collect();
        for (key, window) in &open_minutes {
            if window
                .series()
                .any(|series| !visible.contains(&series.key()))
            {
                let renamed = window.retain_series(|name| visible.contains(&name));
                self.put_series(key.clone(), renamed);
            }
        }
        let remaining = total.retain_series(|name| !stale.contains(&name));
        self.put_series(key, remaining);
    }
}

impl ClusterState {
    /// Whether this is the first minute of its hour that would push the fleet's all-time total over the series limit. Stale
    /// series are searched only then, because the search is slow and would give the same result within one hour.
    pub(crate) fn is_first_overflow_in_hour(
        &self,
        fleet: &FleetName,
        minute: Millis,
        total: &PackedWindow,
    ) -> bool {
        let overflows = |tier, start_ms| {
            let window = self.series(&TieredWindowKey::for_fleet(tier, start_ms, fleet));
            window.is_some_and(|window| {
                total.exceeds_limit_with(&window, self.series_limit(WindowTier::FleetTotal))
            })
        };
        overflows(WindowTier::FleetMinute, minute)
            && !overflows(WindowTier::FleetHour, align_down(minute, HOUR_MS))
    }

    /// Returns the series in `total` that occur neither in `open_minutes` nor in any retained hourly window.
    fn stale_series_names<'a>(
        &self,
        fleet: &FleetName,
        total: &'a PackedWindow,
        open_minutes: &[(TieredWindowKey, PackedWindow)],
    ) -> BTreeSet<SeriesName<'a>> {
        let hours = self.window_refs_from(WindowTier::FleetHour, 0);
        let hours: Vec<_> = hours.filter(|(key, _)| key.fleet == *fleet).collect();
        let start_of = |at: Option<&(TieredWindowKey, _)>| at.map_or(0, |(key, _)| key.start_ms);
        if start_of(hours.last()) - start_of(hours.first()) < MIN_HISTORY_MS {
            return BTreeSet::new();
        }
        let names = total.series().map(|series| series.key());
        let names = names.filter(|name| name.0 != SeriesKind::Total && name.1 != OTHER_SERIES);
        let mut remaining: Vec<_> = names.enumerate().map(|(at, name)| (name, at)).collect();
        let mut seen = vec![false; remaining.len()];
        // Scan the newest windows first. They contain the active series, so the loop ends early if none is stale.
        let minutes = open_minutes.iter().map(|(_, window)| window.clone());
        for window in minutes.chain(hours.iter().rev().map(|(_, window)| window.packed())) {
            for (at, _) in window.select(&remaining) {
                seen[at] = true;
            }
            remaining.retain(|(_, at)| !seen[*at]);
            if remaining.is_empty() {
                break;
            }
        }
        remaining.into_iter().map(|(name, _)| name).collect()
    }
}
