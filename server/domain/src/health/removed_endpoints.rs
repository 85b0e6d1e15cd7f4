//! Detects requests for endpoints that a version has removed. Nodes count such requests under the endpoint that would have served
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::live_onset::MIN_EXPECTED_FAILURES;
use super::{
    FleetHealthCheck, HealthSymptom,
    recent_counts::{CountedSeries, FailureClass, RequestCounts},
};
use crate::series::{HOUR_MS, MINUTE_MS, PackedWindow, SeriesKind, SeriesName, align_down};
use crate::{Millis, VersionRecord, VersionStatus};

/// A version's endpoints: methods by path.
pub type EndpointSet = BTreeMap<String, BTreeSet<String>>;
/// Reads the endpoints from a version's document. Returns `None` if the document cannot be read.
pub type EndpointReader<'a> = dyn Fn(&VersionRecord) -> Option<Arc<EndpointSet>> + 'a;

/// How many recent versions are searched for a removed endpoint.
pub const REMOVED_ENDPOINT_VERSIONS: usize = 12;
const MIN_QUIET_MINUTES: u64 = 2;
/// The first node is taken to apply a version within this time of its publication.
const MAX_SWITCH_DELAY_MS: u64 = HOUR_MS;

/// The endpoints of one or more versions.
pub(super) struct ServedEndpoints(Vec<Arc<EndpointSet>>);

/// Counts the requests for the endpoints that one version removed.
#[derive(Default)]
struct RemovedEndpointRequests<'a> {
    total: u64,
    requests: u64,
    minutes: u64,
    /// The start of the last minute with such requests.
    last_minute: Millis,
    by_name: BTreeMap<(&'a str, &'a str), u64>,
}

impl ServedEndpoints {
    /// Whether a served version has the endpoint. Also true if the endpoints are unknown.
    pub fn contains(&self, (path, method): (&str, &str)) -> bool {
        let contains = |it: &Arc<EndpointSet>| it.get(path).is_some_and(|it| it.contains(method));
        // `(no route)` and `(other)` are not real endpoints.
        self.0.is_empty() || path.starts_with('(') || self.0.iter().any(contains)
    }
}

impl<'a> RemovedEndpointRequests<'a> {
    fn since(
        from: Millis,
        windows: &'a [(Millis, PackedWindow)],
        is_missed: &dyn Fn((&'a str, &'a str)) -> bool,
    ) -> Self {
        let mut missed = Self::default();
        let has_missed = |window: &'a PackedWindow| {
            window.series().any(|it| {
                it.kind == SeriesKind::Endpoint
                    && is_missed((it.first, it.second))
                    && RequestCounts::from_series(&it).rejected > 0
            })
        };
        // The minutes since the last such request would lower the share, and so open a lesser incident for a problem that is gone.
        let windows = windows.iter().skip_while(|it| !has_missed(&it.1));
        let windows: Vec<_> = windows.filter(|(start, _)| *start >= from).collect();
        missed.minutes = windows.len() as u64;
        missed.last_minute = windows.first().map_or(0, |it| it.0);
        for series in windows.into_iter().flat_map(|(_, window)| window.series()) {
            let (count, name) = (
                RequestCounts::from_series(&series),
                (series.first, series.second),
            );
            match series.kind {
                SeriesKind::Total => missed.total += count.total,
                SeriesKind::Endpoint if count.rejected > 0 && is_missed(name) => {
                    missed.requests += count.rejected;
                    *missed.by_name.entry(name).or_default() += count.rejected;
                }
                _ => {}
            }
        }
        missed
    }

    /// Whether the clients have been quiet for too long to be chance. `minute` is the start of the current one.
    fn have_stopped(&self, minute: Millis) -> bool {
        let quiet_minutes = (minute.saturating_sub(self.last_minute) / MINUTE_MS).saturating_sub(1);
        quiet_minutes >= MIN_QUIET_MINUTES
            && (self.requests * quiet_minutes) as f64 >= MIN_EXPECTED_FAILURES * self.minutes as f64
    }
}

impl FleetHealthCheck<'_> {
    pub(super) fn served_endpoints(&self) -> ServedEndpoints {
        let versions = self.served_versions();
        let all: Option<Vec<_>> = versions.into_iter().map(self.endpoints).collect();
        ServedEndpoints(all.unwrap_or_default())
    }

    /// The endpoints of the version that the fleet as a whole is to serve, once a node has applied it. A canary, or a node that
    /// returns with an old version, does not bring back an endpoint that the other nodes lack.
    pub(super) fn ordered_endpoints(&self) -> ServedEndpoints {
        let version = self.fleet_wide_versions().next();
        ServedEndpoints(Vec::from_iter(version.and_then(self.endpoints)))
    }

    /// The versions that were served and are not newer than the ordered one, newest first.
    fn fleet_wide_versions(&self) -> impl Iterator<Item = &VersionRecord> {
        let serving = self.state.serving_version(self.fleet);
        let versions = self.state.versions(self.fleet).map(AsRef::as_ref);
        versions
            .skip_while(move |it| it.number > serving)
            .take(REMOVED_ENDPOINT_VERSIONS)
            .filter(|it| self.was_served(it))
    }

    /// Whether a version that was replaced at `since_ms` or later lacks the endpoint, whose requests then got 404 or 405.
    pub(super) fn was_missing_since(&self, name: SeriesName<'_>, since_ms: Millis) -> bool {
        let successors = (self.fleet_wide_versions())
            .take_while(|it| it.published_ms + MAX_SWITCH_DELAY_MS >= since_ms);
        let mut changes = successors.zip(self.fleet_wide_versions().skip(1));
        changes.any(|(successor, replaced)| {
            self.lacks_endpoint(replaced, name)
                && (successor.published_ms >= since_ms
                    || self.switch_times(successor).into_values().min() >= Some(since_ms))
        })
    }

    pub(super) fn lacks_endpoint(
        &self,
        version: &VersionRecord,
        (_, path, method): SeriesName<'_>,
    ) -> bool {
        (self.endpoints)(version)
            .is_some_and(|it| !it.get(path).is_some_and(|it| it.contains(method)))
    }

    /// Returns publication time, number and symptom for each version that removed endpoints which are still requested. `windows`
    /// holds the most recent minutes, newest first.
    pub(super) fn removed_endpoint_findings(
        &self,
        served: &ServedEndpoints,
        windows: &[(Millis, PackedWindow)],
    ) -> Vec<(Millis, u64, HealthSymptom)> {
        let mut removed: BTreeMap<(&str, &str), Option<&VersionRecord>> = BTreeMap::new();
        for (_, window) in windows {
            for series in window.series().filter(|it| it.kind == SeriesKind::Endpoint) {
                let name = (series.first, series.second);
                if RequestCounts::from_series(&series).rejected > 0 && !served.contains(name) {
                    removed.entry(name).or_insert_with(|| self.removed_by(name));
                }
            }
        }
        let versions: BTreeMap<_, _> = removed
            .values()
            .flatten()
            .map(|it| (it.number, *it))
            .collect();
        let findings = versions.into_values().filter_map(|version| {
            let is_missed = |name| {
                removed
                    .get(&name)
                    .is_some_and(|it| it.is_some_and(|it| it.number == version.number))
            };
            let published = align_down(version.published_ms, MINUTE_MS);
            // The minute in which the version was published also contains requests to the previous version, so prefer the minutes
            // after it.
            let full_minutes =
                RemovedEndpointRequests::since(published + MINUTE_MS, windows, &is_missed);
            let missed = match full_minutes.requests {
                0 => RemovedEndpointRequests::since(published, windows, &is_missed),
                _ => full_minutes,
            };
            if missed.have_stopped(self.minute)
                || !self.should_report(missed.requests, missed.total, version.published_ms)
            {
                return None;
            }
            let worst = missed.by_name.iter().max_by_key(|(_, requests)| **requests);
            let symptom = HealthSymptom::RemovedEndpoints {
                requests: missed.total,
                missed: missed.requests,
                worst: worst.map(|((path, method), _)| ((*path).into(), (*method).into()))?,
            };
            Some((version.published_ms, version.number, symptom))
        });
        findings.collect()
    }

    /// Whether to report requests for removed endpoints. The removal may be intended, and some clients are never updated. So they
    /// are reported for an hour if they are a small fraction of all requests, for a day if they reach `fleet_error_rate`, and
    /// indefinitely if they reach `individual_error_rate`.
    fn should_report(&self, missed: u64, total: u64, since_ms: Millis) -> bool {
        let Some(limit) = self.limits.fleet_error_rate.filter(|limit| *limit > 0.0) else {
            return false;
        };
        let share = missed as f64 / total.max(1) as f64;
        let age_ms = self.now.saturating_sub(since_ms);
        let high_share = self.limits.individual_error_rate.unwrap_or(1.0).max(limit);
        missed >= self.limits.min_errors.max(1)
            && (share >= high_share
                || age_ms < HOUR_MS
                || (share >= limit && age_ms < 24 * HOUR_MS))
    }

    /// Whether the endpoint had successful requests in the hour before the version was replaced.
    fn has_succeeded_under(&self, version: &VersionRecord, (path, method): (&str, &str)) -> bool {
        let series = CountedSeries {
            name: (SeriesKind::Endpoint, path, method),
            class: FailureClass::Unfiltered,
        };
        let successor = self.state.version(self.fleet, version.number + 1);
        let replaced = align_down(successor.map_or(self.now, |it| it.published_ms), MINUTE_MS);
        let minutes = self
            .minutes_with_requests(series, replaced)
            .take_while(|it| it.0 + MINUTE_MS > version.published_ms);
        minutes.map(|it| it.1.successful()).sum::<u64>() >= self.limits.min_errors.max(1)
    }

    /// The version that removed the endpoint: it lacks the endpoint, and its predecessor has it.
    fn removed_by(&self, (path, method): (&str, &str)) -> Option<&VersionRecord> {
        let mut first_without = None;
        // Clients cannot have come to depend on an endpoint of a failed rollout, or on one that never worked.
        let is_undone = |it: &VersionRecord| {
            self.state.version_status(self.fleet, it.number) == VersionStatus::RolledBack
                && (self
                    .state
                    .rollout_of(self.fleet, it.number)
                    .is_some_and(|it| it.has_failed())
                    || !self.has_succeeded_under(it, (path, method)))
        };
        for version in self.fleet_wide_versions().filter(|it| !is_undone(it)) {
            let endpoints = (self.endpoints)(version)?;
            if endpoints.get(path).is_some_and(|it| it.contains(method)) {
                return first_without;
            }
            first_without = Some(version);
        }
        None
    }
}
