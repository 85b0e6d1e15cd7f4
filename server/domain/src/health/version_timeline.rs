//! Assesses how each of a fleet's versions served, to find the version that introduced a problem and the one to roll back to. A
//! version's first minutes are compared with the last minutes of the previous healthy version, because problems that start hours
//! later have other causes. If that version served too briefly, or there is none, the minutes before the publication stand in,
//! whichever versions served then.

use std::ops::Range;

use super::recent_counts::RequestCounts;
use super::traffic_counts::{JUDGED_MINUTES, TrafficCounts};
use super::{FleetHealthCheck, HealthLimits};
use crate::incident::{ENDPOINTS_GONE_KIND, REQUESTS_REFUSED_KIND};
use crate::series::{
    HOUR_MS, MINUTE_MS, PackedWindow, SeriesKind, SeriesName, TieredWindowKey, WindowTier,
    align_down,
};
use crate::{IncidentSubject, Millis, NodeState, VersionRecord, VersionStatus};

/// Maximum number of versions to examine, within the retention of per-minute statistics.
const MAX_VERSIONS: usize = 12;
const LOOKBACK_MS: u64 = 24 * HOUR_MS;
/// The kinds of incidents about requests that get a 5xx response or none.
const FAILURE_KINDS: [&str; 3] = ["requests-failing", "endpoint-failing", "endpoint-hanging"];
/// The kinds of incidents about a whole fleet whose requests are not served.
const FLEET_OUTAGE_KINDS: [&str; 3] = [
    "requests-failing",
    REQUESTS_REFUSED_KIND,
    ENDPOINTS_GONE_KIND,
];

pub(super) const TOTAL: SeriesName<'static> = (SeriesKind::Total, "", "");

/// The period in which a version served, with the statistics of its first and last minutes.
pub(super) struct ServingPeriod<'a> {
    pub version: &'a VersionRecord,
    first: Vec<PackedWindow>,
    last: Vec<PackedWindow>,
    /// The minutes before the publication.
    preceding: Vec<PackedWindow>,
    /// The minutes before an outage that lasted into the preceding ones, and during which clients may have retried.
    before_outage: Vec<PackedWindow>,
    /// The two minutes after the publication, even if another version followed within them.
    following: Vec<PackedWindow>,
    /// Whether requests failed in this period, but no incident attributes that to this version or an earlier one.
    has_unrelated_failures: bool,
}

/// The traffic around one version's publication.
struct VersionTraffic<'a> {
    period: &'a ServingPeriod<'a>,
    preceding: TrafficCounts<'a>,
    first: TrafficCounts<'a>,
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
    /// The versions after the last healthy one, oldest first. The current version is the last.
    later: Vec<VersionTraffic<'a>>,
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
                preceding: self.windows(
                    published.saturating_sub(JUDGED_MINUTES * MINUTE_MS),
                    published,
                ),
                before_outage: self.windows_before_outage(published),
                following: self.windows(from, from + 2 * MINUTE_MS),
                has_unrelated_failures: self.has_unrelated_failures(version, &(from..end)),
            });
            end = published;
            if version.published_ms < since || periods.len() == MAX_VERSIONS {
                break;
            }
        }
        // A fleet's first version is never blamed.
        if let Some(oldest) = periods.last_mut() {
            oldest.preceding.clear();
        }
        periods.reverse();
        periods
    }

    fn windows_before_outage(&self, time_ms: Millis) -> Vec<PackedWindow> {
        let preceding = time_ms.saturating_sub(JUDGED_MINUTES * MINUTE_MS)..time_ms;
        let outages = self.state.incidents().filter(|it| {
            it.overlaps(&preceding)
                && it.key.fleet.as_ref() == Some(self.fleet)
                && (matches!(it.key.subject, IncidentSubject::Endpoint { .. })
                    || FLEET_OUTAGE_KINDS.contains(&it.key.kind.as_str()))
        });
        let start = outages.map(|it| align_down(it.started_ms, MINUTE_MS)).min();
        start.map_or_else(Vec::new, |it| {
            self.windows(it.saturating_sub(JUDGED_MINUTES * MINUTE_MS), it)
        })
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

    pub(super) fn ordered_version(&self) -> Option<&VersionRecord> {
        let number = self.state.serving_version(self.fleet);
        self.state.version(self.fleet, number).map(AsRef::as_ref)
    }

    /// The versions that active nodes serve. While there are none, as during a restart, the one that they will get.
    pub(super) fn served_versions(&self) -> Vec<&VersionRecord> {
        let nodes = self.state.nodes_of(self.fleet);
        let nodes = nodes.filter(|node| node.state == NodeState::Active);
        let mut numbers: Vec<_> = nodes
            .filter_map(|node| node.applied.as_ref())
            .map(|applied| applied.number)
            .collect();
        if numbers.is_empty() {
            return Vec::from_iter(self.ordered_version());
        }
        numbers.sort_unstable();
        numbers.dedup();
        let versions = numbers.into_iter();
        let versions = versions.filter_map(|number| self.state.version(self.fleet, number));
        versions.map(AsRef::as_ref).collect()
    }
}

impl<'a> VersionTraffic<'a> {
    fn new(period: &'a ServingPeriod<'a>) -> Self {
        let mut preceding = TrafficCounts::from_windows(&period.preceding);
        if !period.before_outage.is_empty() {
            preceding.usual_successes =
                TrafficCounts::from_windows(&period.before_outage).usual_successes;
        }
        Self {
            period,
            preceding,
            first: TrafficCounts::from_windows(&period.first),
        }
    }

    /// Judges `counts`, which are of this version. With `ignores_failures`, only 4xx responses and a drop in traffic count.
    fn judge(
        &self,
        counts: &TrafficCounts<'_>,
        baseline: Option<&TrafficCounts<'_>>,
        limits: &HealthLimits,
        ignores_failures: bool,
    ) -> VersionHealth {
        let mut total = counts.get(TOTAL);
        total.failed += baseline.map_or(0, |it| counts.newly_abandoned(it));
        if ignores_failures {
            total.failed = 0;
        }
        if counts.has_dropped(&self.preceding) || baseline.is_some_and(|it| counts.has_dropped(it))
        {
            return VersionHealth::Unhealthy;
        }
        if total.total == 0 {
            return VersionHealth::Unknown;
        }
        let rejects_more = |name| match baseline.filter(|it| it.has_requests(name, limits)) {
            Some(baseline) => counts.rejects_more(baseline, name, limits),
            None => counts.rejects_more(&self.preceding, name, limits),
        };
        let rejected = counts.endpoints().filter(|name| rejects_more(*name));
        let rejected: u64 = rejected.map(|name| counts.get(name).rejected).sum();
        let as_failed = RequestCounts {
            failed: total.failed + rejected,
            ..total
        };
        let is_bad = limits.is_exceeded(as_failed, limits.fleet_error_rate) || rejects_more(TOTAL);
        match (is_bad, baseline) {
            (true, Some(_)) => VersionHealth::Unhealthy,
            (true, None) => VersionHealth::Unknown,
            (false, None) if total.rejected * 2 > total.total => VersionHealth::Unknown,
            (false, _) => VersionHealth::Healthy,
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
            let traffic = VersionTraffic::new(period);
            let last = TrafficCounts::from_windows(&period.last);
            let verdicts = [&last, &traffic.first].map(|it| {
                traffic.judge(it, baseline.as_ref(), limits, period.has_unrelated_failures)
            });
            if verdicts.contains(&VersionHealth::Healthy) {
                let is_last = verdicts[0] == VersionHealth::Healthy;
                baseline = Some(if is_last { last } else { traffic.first });
                later.clear();
                healthy.push(period.version);
                continue;
            }
            if verdicts.contains(&VersionHealth::Unhealthy) {
                unhealthy.push(period.version.number);
            }
            later.push(traffic);
        }
        let traffic = VersionTraffic::new(current);
        let recent = TrafficCounts::from_windows(&current.last);
        let judge =
            |it, ignores_failures| traffic.judge(it, baseline.as_ref(), limits, ignores_failures);
        let verdicts = [&traffic.first, &recent].map(|it| judge(it, false));
        match judge(&traffic.first, current.has_unrelated_failures) {
            VersionHealth::Healthy => healthy.push(current.version),
            VersionHealth::Unhealthy => unhealthy.push(current.version.number),
            VersionHealth::Unknown => {}
        }
        later.push(traffic);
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
        self.later.last().map_or(0, |it| it.period.version.number)
    }

    /// The series' counts before its 4xx responses began.
    pub fn baseline_of(&self, name: SeriesName<'_>) -> RequestCounts {
        let reference = self.before_rejections(name);
        reference.map(|it| it.0.get(name)).unwrap_or_default()
    }

    /// The traffic that a series' 4xx responses are compared with, and the versions after it.
    fn before_rejections(
        &self,
        name: SeriesName<'_>,
    ) -> Option<(&TrafficCounts<'a>, &[VersionTraffic<'a>])> {
        let baseline = self.baseline.as_ref();
        if let Some(baseline) = baseline.filter(|it| it.has_requests(name, self.limits)) {
            return Some((baseline, &self.later));
        }
        let mut later = self.later.iter();
        let index =
            later.position(|it| self.recent.rejects_more(&it.preceding, name, self.limits))?;
        Some((&self.later[index].preceding, &self.later[index..]))
    }

    /// The first version under which this series' requests got 4xx, although they succeeded before it.
    pub fn rejected_since(&self, name: SeriesName<'_>) -> Option<u64> {
        let (before, later) = self.before_rejections(name)?;
        let rejects_more = |it: &TrafficCounts<'_>| it.rejects_more(before, name, self.limits);
        // Rejections that return after a version has repaired them have another cause.
        let is_repair = |it: &VersionTraffic<'_>| {
            it.period.first.len() as u64 == JUDGED_MINUTES
                && it.first.has_requests(name, self.limits)
                && !rejects_more(&it.first)
        };
        let since_repair = later.rsplit(is_repair).next()?;
        let first = since_repair.iter().find(|it| rejects_more(&it.first))?;
        rejects_more(&self.recent).then_some(first.period.version.number)
    }

    /// The version after whose publication steady traffic dropped, and the requests per minute before the drop.
    pub fn traffic_drop(&self) -> Option<(u64, u64)> {
        self.later.iter().enumerate().find_map(|(index, it)| {
            let before = &it.preceding;
            let has_dropped = self.recent.has_dropped(before)
                && TrafficCounts::from_windows(&it.period.following).has_dropped(before)
                && self.later[index..]
                    .iter()
                    .all(|it| it.period.first.len() < 2 || it.first.has_dropped(before));
            has_dropped.then(|| (it.period.version.number, before.usual_per_minute()))
        })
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
