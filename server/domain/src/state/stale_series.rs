//! The sum of what a fleet has ever counted has room for so many names. Those that no window has any more are summed as
//! `(other)` where new ones need their places.

use std::collections::BTreeSet;

use super::ApplyTransaction;
use crate::series::{
    HOUR_MS, OTHER_SERIES, PackedWindow, SeriesKey, SeriesKind, SeriesName, WindowTier, align_down,
};
use crate::{ClusterState, FleetName, Millis};

/// Where room is so short that hours reach back no further, a name that is not in them is not old.
const MIN_HISTORY_MS: u64 = 24 * HOUR_MS;

impl ApplyTransaction<'_> {
    /// Before a minute is folded.
    pub(super) fn reclaim_series_slots(&mut self, minute: Millis) {
        let windows = self.state.window_refs_from(WindowTier::FleetMinute, minute);
        let windows = windows.take_while(|(key, _)| key.start_ms == minute);
        let fleets: Vec<_> = windows.map(|(key, _)| key.fleet).collect();
        for fleet in fleets {
            let key = SeriesKey::for_fleet(WindowTier::FleetTotal, 0, &fleet);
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
        key: SeriesKey,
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
        // Whoever reads the total adds the open minutes to it. What of them found no place was shown as `(other)`, and would be
        // missing there from now on: a counter must not go back.
        let visible = open_minutes
            .iter()
            .fold(total.clone(), |sum, (_, it)| sum.merge(it));
        let visible: BTreeSet<_> = visible.series().map(|cells| cells.key()).collect();
        for (key, window) in &open_minutes {
            if window.series().any(|cells| !visible.contains(&cells.key())) {
                let renamed = window.retain_series(|name| visible.contains(&name));
                self.put_series(key.clone(), window.len(), renamed);
            }
        }
        let remaining = total.retain_series(|name| !stale.contains(&name));
        self.put_series(key, total.len(), remaining);
    }
}

impl ClusterState {
    /// Whether this minute is the first of its hour that has a name for which the total has no place. A look through all hours
    /// takes long, and a second one would find the same.
    pub(crate) fn is_first_overflow_in_hour(
        &self,
        fleet: &FleetName,
        minute: Millis,
        total: &PackedWindow,
    ) -> bool {
        let overflows = |tier, start_ms| {
            let window = self.series(&SeriesKey::for_fleet(tier, start_ms, fleet));
            window.is_some_and(|window| total.exceeds_limit_with(&window))
        };
        overflows(WindowTier::FleetMinute, minute)
            && !overflows(WindowTier::FleetHour, align_down(minute, HOUR_MS))
    }

    /// Names of the total that are neither in these minutes nor in any hour that is kept.
    fn stale_series_names<'a>(
        &self,
        fleet: &FleetName,
        total: &'a PackedWindow,
        open_minutes: &[(SeriesKey, PackedWindow)],
    ) -> BTreeSet<SeriesName<'a>> {
        let hours = self.windows_from(WindowTier::FleetHour, 0);
        let hours: Vec<_> = hours.filter(|(key, _)| key.fleet == *fleet).collect();
        let start_of =
            |at: Option<&(SeriesKey, PackedWindow)>| at.map_or(0, |(key, _)| key.start_ms);
        if start_of(hours.last()) - start_of(hours.first()) < MIN_HISTORY_MS {
            return BTreeSet::new();
        }
        let names = total.series().map(|cells| cells.key());
        let names = names.filter(|name| name.0 != SeriesKind::Total && name.1 != OTHER_SERIES);
        let mut remaining: Vec<_> = names.enumerate().map(|(at, name)| (name, at)).collect();
        let mut seen = vec![false; remaining.len()];
        // The newest first: there are the names that are in use, and where no other is left it is done soon.
        for (_, window) in open_minutes.iter().chain(hours.iter().rev()) {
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
