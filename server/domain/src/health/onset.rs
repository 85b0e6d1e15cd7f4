//! Finds when failures began, and whether they began with a version.

use super::recent_counts::{ENOUGH_REQUESTS, RequestCounts};
use super::{FleetHealthCheck, HealthSymptom};
use crate::series::{MINUTE_MS, SeriesKind, SeriesName, TieredWindowKey, WindowTier, align_down};
use crate::{Millis, VersionRecord};

/// How many minutes to look back for the start of failures, and for the traffic before a version.
const MAX_LOOKBACK_MINUTES: u64 = 60;
/// Failures that begin later than this after a publication have another cause, even if no request came in between.
const MAX_ONSET_DELAY_MS: u64 = 10 * MINUTE_MS;

/// The start of one series' failures.
pub(super) struct FailureOnset<'a> {
    pub name: SeriesName<'a>,
    /// The error rate from which the series counts as failing.
    pub limit: f64,
    pub since_ms: Millis,
    pub detected_ms: Millis,
    /// Earlier minutes belong to the previous incident with this identity.
    pub earliest_ms: Millis,
    /// The series' recent counts.
    pub counts: RequestCounts,
}

impl FleetHealthCheck<'_> {
    fn counts_in_minute(
        &self,
        (kind, first, second): SeriesName<'_>,
        start: Millis,
    ) -> RequestCounts {
        let window = self.state.series(&TieredWindowKey::for_fleet(
            WindowTier::FleetMinute,
            start,
            self.fleet,
        ));
        let series = window.as_ref().and_then(|it| it.find(kind, first, second));
        series
            .map(|it| RequestCounts::from_series(&it))
            .unwrap_or_default()
    }

    /// The series' minutes that have requests, from `newest` backwards.
    fn minutes_with_requests(
        &self,
        name: SeriesName<'_>,
        newest: Millis,
    ) -> impl Iterator<Item = (Millis, RequestCounts)> {
        let starts =
            (0..MAX_LOOKBACK_MINUTES).map_while(move |age| newest.checked_sub(age * MINUTE_MS));
        starts
            .map(move |start| (start, self.counts_in_minute(name, start)))
            .filter(|(_, it)| it.total > 0)
    }

    /// The first whole minute after the last ended incident of this symptom, or 0.
    pub(super) fn minute_after_previous_incident(&self, symptom: &HealthSymptom) -> Millis {
        let key = symptom.incident_key(self.fleet);
        let ended_ms = self
            .state
            .incidents()
            .filter(|it| it.key == key)
            .find_map(|it| it.ended_ms());
        ended_ms.map_or(0, |it| it.next_multiple_of(MINUTE_MS))
    }

    /// Returns the start of the latest run of minutes in which the series' error rate reached `limit`.
    pub(super) fn onset_ms(&self, name: SeriesName<'_>, limit: f64, earliest_ms: Millis) -> Millis {
        let minutes = self
            .minutes_with_requests(name, self.minute)
            .take_while(|it| it.0 >= earliest_ms);
        let failing = minutes
            .skip_while(|(_, it)| it.error_rate() < limit)
            .take_while(|(_, it)| it.error_rate() >= limit);
        failing.last().map_or(self.minute, |(start, _)| start)
    }

    /// The version that introduced the failures: they began right after its publication, and were far rarer before it. `blamed`
    /// is the version that introduced another failure of this fleet.
    pub(super) fn introducing_version(
        &self,
        onset: &FailureOnset<'_>,
        blamed: Option<u64>,
    ) -> Option<u64> {
        let mut versions = self
            .state
            .versions(self.fleet)
            .filter(|it| self.was_served(it));
        let version = versions.find(|it| {
            it.published_ms <= onset.detected_ms
                && align_down(it.published_ms, MINUTE_MS) <= onset.since_ms
        })?;
        let previous = versions.next()?;
        let published = align_down(version.published_ms, MINUTE_MS);
        if onset.since_ms - published > MAX_ONSET_DELAY_MS {
            return None;
        }
        let mut minutes_between =
            (published + MINUTE_MS..onset.since_ms).step_by(MINUTE_MS as usize);
        if minutes_between.any(|start| {
            self.counts_in_minute(onset.name, start).successful() >= self.limits.min_errors.max(1)
        }) {
            return None;
        }
        let mut before = RequestCounts::default();
        let earlier = self.minutes_with_requests(onset.name, published.checked_sub(MINUTE_MS)?);
        for (_, counts) in earlier.take_while(|it| it.0 >= onset.earliest_ms) {
            before += counts;
            if before.total >= ENOUGH_REQUESTS && before.total as f64 * onset.limit >= 10.0 {
                break;
            }
        }
        let is_introduced = match (before.total, onset.name.0) {
            (1.., _) => {
                before.error_rate() < onset.limit
                    && onset.counts.error_rate() >= 2.0 * before.error_rate()
            }
            (0, SeriesKind::Endpoint) => self.lacks_endpoint(previous, onset.name),
            // A backend without earlier calls may be new, or may have been broken unnoticed.
            (0, _) => blamed == Some(version.number),
        };
        is_introduced.then_some(version.number)
    }

    /// The version with which the failures of an open incident came back after a pause.
    pub(super) fn reintroducing_version(&self, first: &FailureOnset<'_>) -> Option<u64> {
        let since_ms = self.onset_ms(first.name, first.limit, first.earliest_ms);
        let latest = FailureOnset {
            since_ms,
            detected_ms: self.now.min(since_ms + MINUTE_MS),
            ..*first
        };
        (since_ms > first.detected_ms).then(|| self.introducing_version(&latest, None))?
    }

    fn lacks_endpoint(&self, version: &VersionRecord, (_, path, method): SeriesName<'_>) -> bool {
        (self.endpoints)(version)
            .is_some_and(|it| !it.get(path).is_some_and(|it| it.contains(method)))
    }
}
