//! Finds the version that broke a quiet endpoint, when later versions came before its next request.

use super::FleetHealthCheck;
use super::onset::{MAX_LOOKBACK_MINUTES, MAX_ONSET_DELAY_MS};
use super::recent_counts::{CountedSeries, FailureClass, RequestCounts};
use crate::series::{MINUTE_MS, SeriesKind, SeriesName, TieredWindowKey, WindowTier};
use crate::{Millis, VersionRecord};

/// So many earlier versions are examined.
const MAX_VERSIONS: usize = 12;

impl FleetHealthCheck<'_> {
    /// The first version that changed the failing endpoint after its last success, or else `suspected`, under which the failures
    /// showed. A rollback of a later one could restore the fault.
    pub(super) fn first_untested_change<'s>(
        &'s self,
        series: CountedSeries<'_>,
        suspected: &'s VersionRecord,
    ) -> &'s VersionRecord {
        let is_rollback = |it: &VersionRecord| self.state.is_rollback(self.fleet, it.number);
        let earlier: Vec<_> = self
            .served_before(suspected.number)
            .take(MAX_VERSIONS)
            .collect();
        let Some((path, method)) = self
            .failing_endpoint(series)
            .filter(|_| !is_rollback(suspected))
        else {
            return suspected;
        };
        let name = (SeriesKind::Endpoint, path.as_str(), method.as_str());
        let differ = |old, new| (self.compare_versions)(old, new).changes_endpoint(&path, &method);
        let mut first = suspected;
        for pair in earlier.windows(2) {
            let [version, previous] = [pair[0], pair[1]];
            let age_ms = suspected.published_ms.saturating_sub(version.published_ms);
            if age_ms >= MAX_LOOKBACK_MINUTES * MINUTE_MS
                || is_rollback(version)
                || self.has_succeeded_since(name, version, suspected.published_ms)
            {
                break;
            }
            // A change that is too old to be named is no reason to withhold a later one.
            if (age_ms <= MAX_ONSET_DELAY_MS || !differ(version, suspected))
                && differ(previous, version)
                && differ(previous, suspected)
            {
                first = version;
            }
        }
        first
    }

    /// The path and the method of the series, or of the endpoint with the most such failures in the newest minute that has any.
    fn failing_endpoint(&self, series: CountedSeries<'_>) -> Option<(String, String)> {
        if let (SeriesKind::Endpoint, path, method) = series.name {
            return Some((path.into(), method.into()));
        }
        self.minutes().find_map(|start| {
            let key = TieredWindowKey::for_fleet(WindowTier::FleetMinute, start, self.fleet);
            let window = self.state.series(&key)?;
            let endpoints = window.series().filter(|it| it.kind == SeriesKind::Endpoint);
            let counts = endpoints.map(|it| {
                (
                    RequestCounts::measure(&it, series.class).failed,
                    it.first,
                    it.second,
                )
            });
            let (_, path, method) = counts.filter(|it| it.0 > 0).max()?;
            Some((path.into(), method.into()))
        })
    }

    /// Whether the endpoint had a success in a step or a minute that began after the switch to `version`, and before `until_ms`.
    fn has_succeeded_since(
        &self,
        name: SeriesName<'_>,
        version: &VersionRecord,
        until_ms: Millis,
    ) -> bool {
        let period = self.last_switch_to(version).unwrap_or(version.published_ms)..until_ms;
        let series = CountedSeries {
            name,
            class: FailureClass::Unfiltered,
        };
        let steps = self.live.into_iter().flat_map(|it| it.fleet_windows());
        let steps = steps.map(|it| (it.0.start, series.counts_in(it.1)));
        let mut all = self.minutes_with_requests(series, self.minute).chain(steps);
        all.any(|(start, counts)| period.contains(&start) && counts.successful() > 0)
    }
}
