//! Requests for endpoints that an earlier version had. Nodes count them under the endpoint that would have answered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{FleetHealthCheck, HealthSymptom, recent_counts::RequestCounts};
use crate::series::{HOUR_MS, MINUTE_MS, PackedWindow, SeriesKind, align_down};
use crate::{Millis, VersionRecord};

/// A version's endpoints: methods by path.
pub type EndpointSet = BTreeMap<String, BTreeSet<String>>;
/// Reads them from a version's document; `None` where they cannot be read.
pub type EndpointReader<'a> = dyn Fn(&VersionRecord) -> Option<Arc<EndpointSet>> + 'a;

/// How many versions back an endpoint is looked for.
const MAX_VERSIONS: usize = 12;

/// What the fleet's nodes serve at present.
pub(super) struct ServedEndpoints(Vec<Arc<EndpointSet>>);

/// What is asked for in vain since one version.
#[derive(Default)]
struct MissedRequests<'a> {
    total: u64,
    requests: u64,
    by_name: BTreeMap<(&'a str, &'a str), u64>,
}

impl ServedEndpoints {
    /// Also where nobody can tell.
    pub fn contains(&self, (path, method): (&str, &str)) -> bool {
        let contains = |it: &Arc<EndpointSet>| it.get(path).is_some_and(|it| it.contains(method));
        // `(no route)` and `(other)` are no endpoints.
        self.0.is_empty() || path.starts_with('(') || self.0.iter().any(contains)
    }
}

impl<'a> MissedRequests<'a> {
    fn since(
        from: Millis,
        windows: &'a [(Millis, PackedWindow)],
        is_missed: &dyn Fn((&'a str, &'a str)) -> bool,
    ) -> Self {
        let mut missed = Self::default();
        let windows = windows.iter().filter(|(start, _)| *start >= from);
        for series in windows.flat_map(|(_, window)| window.series()) {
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
}

impl FleetHealthCheck<'_> {
    pub(super) fn served_endpoints(&self) -> ServedEndpoints {
        let versions = self.served_versions();
        let all: Option<Vec<_>> = versions.into_iter().map(self.endpoints).collect();
        ServedEndpoints(all.unwrap_or_default())
    }

    /// By the version that took the endpoints away. `windows`: the newest minutes.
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
            // The minute of the publication has requests from before it.
            let full_minutes = MissedRequests::since(published + MINUTE_MS, windows, &is_missed);
            let missed = match full_minutes.requests {
                0 => MissedRequests::since(published, windows, &is_missed),
                _ => full_minutes,
            };
            if !self.should_report(missed.requests, missed.total, version.published_ms) {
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

    /// An endpoint may have been taken away on purpose, and some clients never learn: few requests are told for an hour, more of
    /// them for a day, and what many ask for until they get it.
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

    /// The first version without an endpoint that the one before had.
    fn removed_by(&self, (path, method): (&str, &str)) -> Option<&VersionRecord> {
        let mut first_without = None;
        for version in self.state.versions(self.fleet).take(MAX_VERSIONS) {
            let endpoints = (self.endpoints)(version)?;
            if endpoints.get(path).is_some_and(|it| it.contains(method)) {
                return first_without;
            }
            first_without = Some(version.as_ref());
        }
        None
    }
}
