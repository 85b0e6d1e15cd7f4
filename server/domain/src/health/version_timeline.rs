//! Assesses how each of a fleet's versions served, to find the version that introduced a problem and the one to roll back to. A
//! version's first minutes are compared with the last minutes of the previous healthy version, because problems that start hours
//! later have other causes.

use std::collections::BTreeMap;
use std::ops::Range;

use super::unserved::MIN_ABANDONED_SHARE;
use super::{
    FleetHealthCheck, HealthLimits,
    recent_counts::{FailureClass, RequestCounts},
};
use crate::series::{
    HOUR_MS, MINUTE_MS, PackedWindow, SeriesKind, SeriesName, TieredWindowKey, WindowTier,
    align_down,
};
use crate::{Millis, NodeState, VersionRecord, VersionStatus};

/// How many minutes of statistics, at the start and at the end of a version's time in service, are used to assess its health.
const JUDGED_MINUTES: u64 = 5;
/// Maximum number of versions to examine, within the retention of per-minute statistics.
const MAX_VERSIONS: usize = 12;
const LOOKBACK_MS: u64 = 24 * HOUR_MS;
/// Traffic is steady if each examined minute has at least this many requests. It has dropped if the busiest minute under a new
/// version has at most a tenth of the requests of the quietest minute before.
const MIN_STEADY_REQUESTS: u64 = 20;
const TRAFFIC_DROP_FACTOR: u64 = 10;

/// The kinds of incidents about requests that get a 5xx response or none.
const FAILURE_KINDS: [&str; 3] = ["requests-failing", "endpoint-failing", "endpoint-hanging"];

pub(super) const TOTAL: SeriesName<'static> = (SeriesKind::Total, "", "");

/// The period in which a version served, with the statistics of its first and last minutes.
pub(super) struct ServingPeriod<'a> {
    pub version: &'a VersionRecord,
    first: Vec<PackedWindow>,
    last: Vec<PackedWindow>,
    /// Whether requests failed in this period, but no incident attributes that to this version or an earlier one.
    has_unrelated_failures: bool,
}

/// Requests and backend calls, summed over several minutes.
pub(super) struct TrafficCounts<'a> {
    covered_ms: u64,
    /// The number of requests in each minute.
    minutes: Vec<u64>,
    series: BTreeMap<SeriesName<'a>, RequestCounts>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VersionHealth {
    Healthy,
    Unhealthy,
    /// The statistics do not allow a verdict.
    Unknown,
}

/// A fleet's traffic under each version since the last healthy one.
pub(super) struct VersionTimeline<'a> {
    limits: &'a HealthLimits,
    /// The traffic of the last healthy version before the current one.
    baseline: Option<TrafficCounts<'a>>,
    /// The versions after the last healthy one, oldest first, each with the traffic of its first minutes. The current version is
    /// the last.
    later: Vec<(&'a VersionRecord, TrafficCounts<'a>)>,
    /// The most recent minutes of the current version.
    pub recent: TrafficCounts<'a>,
    /// The last healthy version whose content differs from the newest version's, or else one that is not known to be unhealthy.
    pub rollback_target: Option<u64>,
    /// Whether the current version has been healthy from its start until now.
    pub is_healthy: bool,
}

impl FleetHealthCheck<'_> {
    /// The periods of the versions that the fleet served within the last day, oldest first.
    pub(super) fn periods(&self) -> Vec<ServingPeriod<'_>> {
        let since = self.now.saturating_sub(LOOKBACK_MS);
        let mut end = self.minute + MINUTE_MS;
        let mut periods: Vec<ServingPeriod<'_>> = Vec::new();
        for version in self.state.versions(self.fleet) {
            if !self.was_served(version) {
                continue;
            }
            // Skip the minute of the publication, in which both this version and its predecessor served.
            let published = align_down(version.published_ms, MINUTE_MS);
            let from = published + MINUTE_MS;
            let clamp = |at: u64| at.clamp(from, end.max(from));
            let first = self.windows(from, clamp(from + JUDGED_MINUTES * MINUTE_MS));
            let last = clamp(end.saturating_sub(JUDGED_MINUTES * MINUTE_MS));
            periods.push(ServingPeriod {
                version,
                first,
                last: self.windows(last, end),
                has_unrelated_failures: self.has_unrelated_failures(version, &(from..end)),
            });
            end = published;
            if version.published_ms < since || periods.len() == MAX_VERSIONS {
                break;
            }
        }
        periods.reverse();
        periods
    }

    fn has_unrelated_failures(&self, version: &VersionRecord, period: &Range<Millis>) -> bool {
        let incidents = self.state.incidents().filter(|it| {
            it.overlaps(period)
                && it.key.fleet.as_ref() == Some(self.fleet)
                && FAILURE_KINDS.contains(&it.key.kind.as_str())
        });
        let causes: Vec<_> = incidents.map(|it| it.version).collect();
        !causes.is_empty() && causes.iter().flatten().all(|it| *it > version.number)
    }

    fn windows(&self, from: Millis, to: Millis) -> Vec<PackedWindow> {
        let starts = (from..to).step_by(MINUTE_MS as usize);
        let key = |start| TieredWindowKey::for_fleet(WindowTier::FleetMinute, start, self.fleet);
        starts
            .filter_map(|start| self.state.series(&key(start)))
            .collect()
    }

    /// Whether the fleet has served the version, or any node currently serves it.
    pub(super) fn was_served(&self, version: &VersionRecord) -> bool {
        let mut nodes = self.state.nodes_of(self.fleet);
        nodes.any(|node| {
            node.applied
                .as_ref()
                .is_some_and(|it| it.number == version.number)
        }) || match self.state.version_status(self.fleet, version.number) {
            VersionStatus::Served | VersionStatus::RolledBack => true,
            VersionStatus::Ordered => version.number != self.state.serving_version(self.fleet),
            VersionStatus::Staged | VersionStatus::Refused => false,
        }
    }

    /// The versions that active nodes serve.
    pub(super) fn served_versions(&self) -> Vec<&VersionRecord> {
        let nodes = self.state.nodes_of(self.fleet);
        let nodes = nodes.filter(|node| node.state == NodeState::Active);
        let mut numbers: Vec<_> = nodes
            .filter_map(|node| node.applied.as_ref())
            .map(|applied| applied.number)
            .collect();
        numbers.sort_unstable();
        numbers.dedup();
        let versions = numbers.into_iter();
        let versions = versions.filter_map(|number| self.state.version(self.fleet, number));
        versions.map(AsRef::as_ref).collect()
    }
}

impl<'a> TrafficCounts<'a> {
    fn from_windows(windows: &'a [PackedWindow]) -> Self {
        let mut counts = Self {
            covered_ms: 0,
            minutes: Vec::new(),
            series: BTreeMap::new(),
        };
        for window in windows {
            counts.covered_ms += window.header().covered_ms;
            let mut requests = 0;
            for series in window.series() {
                let count = RequestCounts::from_series(&series);
                if series.kind == SeriesKind::Total {
                    requests = count.total;
                }
                *counts.series.entry(series.key()).or_default() += count;
            }
            counts.minutes.push(requests);
        }
        counts
    }

    pub fn get(&self, name: SeriesName<'_>) -> RequestCounts {
        self.series.get(&name).copied().unwrap_or_default()
    }

    pub fn endpoints(&self) -> impl Iterator<Item = SeriesName<'a>> {
        let names = self.series.keys().copied();
        names.filter(|(kind, first, _)| *kind == SeriesKind::Endpoint && !first.starts_with('('))
    }

    /// Successful responses per millisecond of sampled time, so that periods of different length are comparable.
    fn success_rate(&self, count: RequestCounts) -> f64 {
        count.successful() as f64 / self.covered_ms.max(1) as f64
    }

    /// Whether many requests that succeeded in `before` now get 4xx. Successes must drop too, because an attacker who guesses
    /// passwords or paths adds 4xx responses without reducing successes.
    fn rejects_more(&self, before: &Self, name: SeriesName<'_>, limits: &HealthLimits) -> bool {
        let Some(limit) = limits.individual_error_rate.filter(|limit| *limit > 0.0) else {
            return false;
        };
        let (now, previous) = (self.get(name), before.get(name));
        let min_errors = limits.min_errors.max(1);
        now.rejected >= min_errors
            && previous.total >= min_errors
            && now.rejected_share() >= previous.rejected_share() + limit
            && self.success_rate(now) <= (1.0 - limit) * before.success_rate(previous)
    }

    /// Whether traffic was steady in `before`, and has since fallen by at least `TRAFFIC_DROP_FACTOR`.
    fn has_dropped(&self, before: &Self) -> bool {
        let quietest = before.minutes.iter().min().copied().unwrap_or(0);
        let busiest = self.minutes.iter().max().copied().unwrap_or(0);
        let is_steady =
            before.minutes.len() as u64 >= JUDGED_MINUTES && quietest >= MIN_STEADY_REQUESTS;
        is_steady && self.minutes.len() > 1 && busiest * TRAFFIC_DROP_FACTOR <= quietest
    }

    /// Average requests per minute.
    pub fn per_minute(&self) -> u64 {
        self.minutes.iter().sum::<u64>() / (self.minutes.len() as u64).max(1)
    }

    /// The abandoned requests of the endpoints that hang, but did not in `before`.
    fn newly_abandoned(&self, before: &Self) -> u64 {
        let hangs = |it: RequestCounts| {
            it.measured_by(FailureClass::Abandoned).error_rate() >= MIN_ABANDONED_SHARE
        };
        let endpoints = self
            .endpoints()
            .filter(|it| hangs(self.get(*it)) && !hangs(before.get(*it)));
        endpoints.map(|it| self.get(it).abandoned).sum()
    }

    /// With `ignores_failures`, only 4xx responses and a drop in traffic count against the version.
    fn judge(
        &self,
        before: Option<&Self>,
        limits: &HealthLimits,
        ignores_failures: bool,
    ) -> VersionHealth {
        let mut total = self.get(TOTAL);
        total.failed += before.map_or(0, |it| self.newly_abandoned(it));
        if ignores_failures {
            total.failed = 0;
        }
        if before.is_some_and(|before| self.has_dropped(before)) {
            return VersionHealth::Unhealthy;
        }
        if total.total == 0 {
            return VersionHealth::Unknown;
        }
        let Some(before) = before else {
            return if limits.is_exceeded(total, limits.fleet_error_rate)
                || total.rejected * 2 > total.total
            {
                VersionHealth::Unknown
            } else {
                VersionHealth::Healthy
            };
        };
        let rejected = self.endpoints();
        let rejected = rejected.filter(|name| self.rejects_more(before, *name, limits));
        let rejected: u64 = rejected.map(|name| self.get(name).rejected).sum();
        let as_failed = RequestCounts {
            failed: total.failed + rejected,
            ..total
        };
        if limits.is_exceeded(as_failed, limits.fleet_error_rate)
            || self.rejects_more(before, TOTAL, limits)
        {
            VersionHealth::Unhealthy
        } else {
            VersionHealth::Healthy
        }
    }
}

impl<'a> VersionTimeline<'a> {
    /// Returns `None` if the fleet has served no version.
    pub fn build(check: &FleetHealthCheck<'a>, periods: &'a [ServingPeriod<'a>]) -> Option<Self> {
        let limits = check.limits;
        let (current, former) = periods.split_last()?;
        let (mut baseline, mut later) = (None, Vec::new());
        let (mut healthy, mut unhealthy) = (Vec::new(), Vec::new());
        for period in former {
            let (first, last) = (
                TrafficCounts::from_windows(&period.first),
                TrafficCounts::from_windows(&period.last),
            );
            let verdicts = [&last, &first]
                .map(|it| it.judge(baseline.as_ref(), limits, period.has_unrelated_failures));
            match verdicts {
                [VersionHealth::Healthy, _] | [_, VersionHealth::Healthy] => {
                    let is_last = verdicts[0] == VersionHealth::Healthy;
                    baseline = Some(if is_last { last } else { first });
                    later.clear();
                    healthy.push(period.version);
                }
                [VersionHealth::Unknown, VersionHealth::Unknown] => {}
                _ => {
                    later.push((period.version, first));
                    unhealthy.push(period.version.number);
                }
            }
        }
        let (first, recent) = (
            TrafficCounts::from_windows(&current.first),
            TrafficCounts::from_windows(&current.last),
        );
        let verdicts = [&first, &recent].map(|it| it.judge(baseline.as_ref(), limits, false));
        match first.judge(baseline.as_ref(), limits, current.has_unrelated_failures) {
            VersionHealth::Healthy => healthy.push(current.version),
            VersionHealth::Unhealthy => unhealthy.push(current.version.number),
            VersionHealth::Unknown => {}
        }
        later.push((current.version, first));
        Some(Self {
            limits,
            baseline,
            later,
            recent,
            rollback_target: check.rollback_target(&healthy, &unhealthy),
            is_healthy: verdicts.contains(&VersionHealth::Healthy)
                && !verdicts.contains(&VersionHealth::Unhealthy),
        })
    }

    /// Number of the version that currently serves.
    pub fn current_version(&self) -> u64 {
        self.later.last().map_or(0, |(version, _)| version.number)
    }

    /// The series' counts under the last healthy version.
    pub fn baseline_of(&self, name: SeriesName<'_>) -> RequestCounts {
        self.baseline
            .as_ref()
            .map(|it| it.get(name))
            .unwrap_or_default()
    }

    /// The first version under which this series' requests got 4xx, although they succeeded under the last healthy version.
    pub fn rejected_since(&self, name: SeriesName<'_>) -> Option<u64> {
        let rejects_more = |counts: &TrafficCounts<'_>, baseline: &TrafficCounts<'_>| {
            counts.rejects_more(baseline, name, self.limits)
        };
        rejects_more(&self.recent, self.baseline.as_ref()?)
            .then(|| self.first_version_where(rejects_more))?
    }

    /// The version after whose publication steady traffic dropped, and the requests per minute before the drop.
    pub fn traffic_drop(&self) -> Option<(u64, u64)> {
        let baseline = self.baseline.as_ref()?;
        let version = self.first_version_where(TrafficCounts::has_dropped);
        let version = version.filter(|_| self.recent.has_dropped(baseline))?;
        Some((version, baseline.per_minute()))
    }

    fn first_version_where(
        &self,
        is_bad: impl Fn(&TrafficCounts<'a>, &TrafficCounts<'a>) -> bool,
    ) -> Option<u64> {
        let baseline = self.baseline.as_ref()?;
        let found = self
            .later
            .iter()
            .find(|(_, counts)| is_bad(counts, baseline));
        found.map(|(version, _)| version.number)
    }
}

impl FleetHealthCheck<'_> {
    /// Chooses the version to roll back to from the serving one, preferring healthy versions and skipping unhealthy ones.
    pub(super) fn rollback_target(
        &self,
        healthy: &[&VersionRecord],
        unhealthy: &[u64],
    ) -> Option<u64> {
        let candidates = self.state.rollback_candidates(self.fleet);
        // Only `MAX_VERSIONS` versions are judged, so no older one can be known to be healthy.
        let numbers: Vec<u64> = candidates
            .map(|it| it.number)
            .take(MAX_VERSIONS + 1)
            .collect();
        // A passed verification window shows that a version was healthy, even if it was replaced before it had a full minute of
        // statistics.
        let has_passed = |number: u64| {
            let rollout = self.state.rollout_of(self.fleet, number);
            let batches = rollout.into_iter().flat_map(|it| &it.batches);
            !unhealthy.contains(&number)
                && batches
                    .filter(|it| it.passed)
                    .any(|it| it.comparison.is_some())
        };
        let proven = numbers
            .iter()
            .find(|number| healthy.iter().any(|it| it.number == **number) || has_passed(**number));
        proven
            .or_else(|| numbers.iter().find(|it| !unhealthy.contains(it)))
            .copied()
    }
}
