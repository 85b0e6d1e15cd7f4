//! The sum of what a fleet has ever counted has room for so many names. Those that no window has any more are summed as
//! `(other)` where new ones need their places.

use std::collections::BTreeSet;

use super::Transaction;
use crate::series::{HOUR_MS, Kind, Name, OTHER_SERIES, Packed, SeriesKey, Tier, floor};
use crate::{ClusterState, FleetName, Millis};

/// Where room is so short that hours reach back no further, a name that is not in them is not old.
const LEAST_MS: u64 = 24 * HOUR_MS;

impl Transaction<'_> {
    /// Before a minute is folded.
    pub(super) fn make_place_for_names(&mut self, minute: Millis) {
        let windows = self.state.held_from(Tier::FleetMinute, minute);
        let windows = windows.take_while(|(key, _)| key.start_ms == minute);
        let fleets: Vec<_> = windows.map(|(key, _)| key.fleet).collect();
        for fleet in fleets {
            let key = SeriesKey::of_fleet(Tier::FleetTotal, 0, &fleet);
            let total = self.state.series(&key);
            if let Some(total) = total.filter(|it| self.state.lacks_place(&fleet, minute, it)) {
                self.give_up_old_names(&fleet, minute, key, &total);
            }
        }
    }

    fn give_up_old_names(
        &mut self,
        fleet: &FleetName,
        minute: Millis,
        key: SeriesKey,
        total: &Packed,
    ) {
        let open = self.state.windows_from(Tier::FleetMinute, minute);
        let open: Vec<_> = open.filter(|(key, _)| key.fleet == *fleet).collect();
        let old = self.state.old_names(fleet, total, &open);
        if old.is_empty() {
            return;
        }
        // Whoever reads the total adds the open minutes to it. What of them found no place was shown as `(other)`, and would be
        // missing there from now on: a counter must not go back.
        let shown = open
            .iter()
            .fold(total.clone(), |sum, (_, it)| sum.merge(it));
        let shown: BTreeSet<_> = shown.series().map(|cells| cells.key()).collect();
        for (key, window) in &open {
            if window.series().any(|cells| !shown.contains(&cells.key())) {
                let renamed = window.keep(|name| shown.contains(&name));
                self.put_series(key.clone(), window.len(), renamed);
            }
        }
        let left = total.keep(|name| !old.contains(&name));
        self.put_series(key, total.len(), left);
    }
}

impl ClusterState {
    /// Whether this minute is the first of its hour that has a name for which the total has no place. A look through all hours
    /// takes long, and a second one would find the same.
    pub(crate) fn lacks_place(&self, fleet: &FleetName, minute: Millis, total: &Packed) -> bool {
        let lacks = |tier, start_ms| {
            let window = self.series(&SeriesKey::of_fleet(tier, start_ms, fleet));
            window.is_some_and(|window| total.is_over(&window))
        };
        lacks(Tier::FleetMinute, minute) && !lacks(Tier::FleetHour, floor(minute, HOUR_MS))
    }

    /// Names of the total that are neither in these minutes nor in any hour that is kept.
    fn old_names<'a>(
        &self,
        fleet: &FleetName,
        total: &'a Packed,
        open: &[(SeriesKey, Packed)],
    ) -> BTreeSet<Name<'a>> {
        let hours = self.windows_from(Tier::FleetHour, 0);
        let hours: Vec<_> = hours.filter(|(key, _)| key.fleet == *fleet).collect();
        let begins = |at: Option<&(SeriesKey, Packed)>| at.map_or(0, |(key, _)| key.start_ms);
        if begins(hours.last()) - begins(hours.first()) < LEAST_MS {
            return BTreeSet::new();
        }
        let names = total.series().map(|cells| cells.key());
        let names = names.filter(|name| name.0 != Kind::Total && name.1 != OTHER_SERIES);
        let mut left: Vec<_> = names.enumerate().map(|(at, name)| (name, at)).collect();
        let mut seen = vec![false; left.len()];
        // The newest first: there are the names that are in use, and where no other is left it is done soon.
        for (_, window) in open.iter().chain(hours.iter().rev()) {
            for (at, _) in window.chosen(&left) {
                seen[at] = true;
            }
            left.retain(|(_, at)| !seen[*at]);
            if left.is_empty() {
                break;
            }
        }
        left.into_iter().map(|(name, _)| name).collect()
    }
}
