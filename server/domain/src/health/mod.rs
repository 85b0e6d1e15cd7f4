//! Detects problems that node liveness alone would hide: 5xx responses, 4xx responses that began with a configuration version, a
//! drop in traffic, gateways that restart unexpectedly, and nodes that serve but report no statistics. The only inputs are the
//! per-minute statistics and the versions.

mod recent_counts;
mod removed_endpoints;
#[cfg(test)]
mod tests;
mod version_timeline;

use std::collections::{BTreeMap, BTreeSet};

use crate::series::{
    MINUTE_MS, NO_ROUTE, PackedWindow, SeriesKind, TieredWindowKey, WindowTier, align_down,
};
use crate::{ClusterState, FleetName, Millis, NodeId, NodeState};
use recent_counts::{RecentRequestCounts, RequestCounts};
use removed_endpoints::ServedEndpoints;
pub use removed_endpoints::{EndpointReader, EndpointSet};
use version_timeline::{TOTAL, VersionTimeline};

/// How many recent minutes are searched for failing requests and restarts.
const LOOKBACK_MINUTES: u64 = 10;
/// An active node that reports no statistics for this long counts as silent.
const SILENCE_TIMEOUT_MS: u64 = 3 * MINUTE_MS;
/// How many minutes to look back for the time at which an error rate began to exceed its limit.
const MAX_ONSET_MINUTES: u64 = 60;
/// Maximum number of endpoints, of backends and of nodes reported per fleet, worst first.
const MAX_FINDINGS_PER_KIND: usize = 3;

/// Thresholds at which a problem is reported. `None` or 0 disables a check.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HealthLimits {
    /// Share (0 to 1) of a fleet's requests that get status 500 or above.
    pub fleet_error_rate: Option<f64>,
    /// The error rate (0 to 1) at which a single endpoint, node or backend is reported. These have fewer requests than a fleet,
    /// so their rates vary more by chance.
    pub individual_error_rate: Option<f64>,
    /// Fewer failures than this are treated as noise.
    pub min_errors: u64,
    /// Number of unexpected restarts of one gateway within ten minutes.
    pub restarts: u64,
}

impl Default for HealthLimits {
    fn default() -> Self {
        Self {
            fleet_error_rate: Some(0.01),
            individual_error_rate: Some(0.25),
            min_errors: 5,
            restarts: 3,
        }
    }
}

impl HealthLimits {
    fn is_exceeded(&self, count: RequestCounts, limit: Option<f64>) -> bool {
        let limit = limit.filter(|limit| *limit > 0.0);
        limit.is_some_and(|limit| {
            count.failed >= self.min_errors.max(1)
                && count.failed as f64 >= limit * count.total as f64
        })
    }
}

/// The kind of problem that a health check found, with its measurements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealthSymptom {
    /// Requests to the whole fleet fail; the endpoint with the most failures is named.
    Fleet {
        requests: u64,
        failed: u64,
        worst: Option<(String, String)>,
    },
    /// Requests to one endpoint (path, method) fail.
    Endpoint {
        name: (String, String),
        requests: u64,
        failed: u64,
    },
    /// Calls to one backend (host, URL pattern) fail, although the gateway may respond without that backend.
    Backend {
        name: (String, String),
        requests: u64,
        failed: u64,
    },
    /// Requests to one node fail.
    Node {
        id: NodeId,
        requests: u64,
        failed: u64,
    },
    /// The gateway of a node has restarted by itself.
    Restarts { id: NodeId, restarts: u64 },
    /// Active nodes that report no statistics.
    Silent { nodes: Vec<NodeId> },
    /// Clients request endpoints that a version removed. `worst` is the most requested one.
    RemovedEndpoints {
        requests: u64,
        missed: u64,
        worst: (String, String),
    },
    /// Since a configuration version was published, requests to the whole fleet or to one endpoint get 4xx responses that they
    /// did not get before.
    Rejected {
        fleet_wide: bool,
        /// The affected endpoint, or the worst one if the whole fleet is affected.
        endpoint: Option<(String, String)>,
        requests: u64,
        rejected: u64,
    },
    /// Steady traffic dropped sharply after a configuration version was published. Both values are requests per minute.
    TrafficDrop { before: u64, current: u64 },
}

/// A problem found in one fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthFinding {
    pub fleet: FleetName,
    /// The time since which the problem has lasted without interruption, at most an hour ago.
    pub since_ms: Millis,
    /// The version that introduced the problem, if there is one.
    pub version: Option<u64>,
    pub symptom: HealthSymptom,
}

/// The result of [`check_health`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthReport {
    /// All findings, grouped by fleet, with each fleet's most severe first.
    pub findings: Vec<HealthFinding>,
    /// The version that each fleet would roll back to.
    pub rollback_targets: BTreeMap<FleetName, u64>,
    /// Fleets whose newest version is known to be healthy, so that they need no rollback.
    pub healthy_fleets: BTreeSet<FleetName>,
}

/// Checks the health of every fleet.
pub fn check_health(
    state: &ClusterState,
    limits: &HealthLimits,
    endpoints: &EndpointReader<'_>,
    now: Millis,
) -> HealthReport {
    let mut report = HealthReport::default();
    for fleet in state.fleets() {
        let check = FleetHealthCheck {
            state,
            limits,
            endpoints,
            fleet: &fleet.name,
            minute: align_down(now, MINUTE_MS),
            now,
        };
        let spans = check.periods();
        let timeline = VersionTimeline::build(&check, &spans);
        let target = match &timeline {
            Some(timeline) => timeline.rollback_target,
            None => check.rollback_target(&[], &[]),
        };
        // If the fleet as a whole does not serve its newest version, as during a staged rollout, a rollback can only return to
        // the version that it does serve.
        let serving = state.serving_version(&fleet.name);
        let target = if serving == fleet.newest {
            target
        } else {
            Some(serving)
        };
        report
            .rollback_targets
            .extend(target.map(|target| (fleet.name.clone(), target)));
        let first_finding = report.findings.len();
        check.check_requests(timeline.as_ref(), &mut report.findings);
        check.node_findings(&mut report.findings);
        check.check_silent_nodes(&mut report.findings);
        if check.is_healthy(timeline.as_ref(), &report.findings[first_finding..]) {
            report.healthy_fleets.insert(fleet.name.clone());
        }
    }
    report
}

/// The inputs for checking one fleet at one point in time.
struct FleetHealthCheck<'a> {
    state: &'a ClusterState,
    limits: &'a HealthLimits,
    endpoints: &'a EndpointReader<'a>,
    fleet: &'a FleetName,
    /// Start of the current, incomplete minute.
    minute: Millis,
    now: Millis,
}

impl FleetHealthCheck<'_> {
    /// Start times of the minutes in the lookback period, newest first.
    fn minutes(&self) -> impl Iterator<Item = Millis> {
        let minute = self.minute;
        (0..LOOKBACK_MINUTES).map_while(move |age| minute.checked_sub(age * MINUTE_MS))
    }

    fn finding(
        &self,
        since_ms: Millis,
        version: Option<u64>,
        symptom: HealthSymptom,
    ) -> HealthFinding {
        HealthFinding {
            fleet: self.fleet.clone(),
            since_ms,
            version,
            symptom,
        }
    }

    /// Whether the newest version is healthy on all nodes, and no finding is attributed to any version.
    fn is_healthy(
        &self,
        timeline: Option<&VersionTimeline<'_>>,
        findings: &[HealthFinding],
    ) -> bool {
        let Some(newest) = self.state.newest_version(self.fleet) else {
            return false;
        };
        let nodes = self.state.nodes_of(self.fleet);
        let mut active = nodes.filter(|node| node.state == NodeState::Active);
        timeline.is_some_and(|timeline| {
            timeline.is_healthy && timeline.current_version() == newest.number
        }) && !active.any(|node| node.refusal_of(newest.number).is_some())
            && findings.iter().all(|it| it.version.is_none())
    }

    /// Adds the findings about 4xx responses, 5xx responses and failed backend calls.
    fn check_requests(&self, timeline: Option<&VersionTimeline<'_>>, out: &mut Vec<HealthFinding>) {
        let windows = self.minutes().filter_map(|start| {
            let key = TieredWindowKey::for_fleet(WindowTier::FleetMinute, start, self.fleet);
            Some((start, self.state.series(&key)?))
        });
        let windows: Vec<_> = windows.collect();
        let served = self.served_endpoints();
        self.check_rejections(timeline, &served, &windows, out);
        self.check_failures(timeline, &served, &windows, out);
    }

    /// Adds findings for 4xx responses and for drops in traffic that began with a configuration version.
    fn check_rejections(
        &self,
        timeline: Option<&VersionTimeline<'_>>,
        served: &ServedEndpoints,
        windows: &[(Millis, PackedWindow)],
        out: &mut Vec<HealthFinding>,
    ) {
        let removed = self.removed_endpoint_findings(served, windows);
        let missed = removed.iter().map(|(_, _, symptom)| match symptom {
            HealthSymptom::RemovedEndpoints { missed, .. } => *missed,
            _ => 0,
        });
        let missed: u64 = missed.sum();
        let removed = removed.into_iter();
        out.extend(
            removed.map(|(since, version, symptom)| self.finding(since, Some(version), symptom)),
        );
        let Some(timeline) = timeline else { return };
        let since = |number| {
            let version = self.state.version(self.fleet, number);
            version.map_or(self.minute, |version| version.published_ms)
        };
        if let Some((version, before)) = timeline.traffic_drop() {
            let current = timeline.recent.per_minute();
            let symptom = HealthSymptom::TrafficDrop { before, current };
            out.push(self.finding(since(version), Some(version), symptom));
        }
        let endpoints = timeline.recent.endpoints();
        let endpoints = endpoints.filter(|(_, path, method)| served.contains((path, method)));
        let mut rejected: Vec<_> = endpoints
            .filter_map(|name| {
                Some((
                    timeline.rejected_since(name)?,
                    name,
                    timeline.recent.get(name),
                ))
            })
            .collect();
        rejected.sort_by_key(|(_, _, count)| std::cmp::Reverse(count.rejected));
        rejected.truncate(MAX_FINDINGS_PER_KIND);
        // Attribute the fleet's 4xx to removed endpoints if those account for at least half. Their count can be too low, because
        // a restarted node no longer knows the names of removed endpoints.
        let is_due_to_removal = missed * 2 >= timeline.recent.get(TOTAL).rejected;
        let fleet_wide = timeline
            .rejected_since(TOTAL)
            .filter(|_| missed == 0 || !is_due_to_removal);
        if let Some(version) = fleet_wide {
            rejected.truncate(1);
            let worst = rejected.first().map(|(_, name, _)| *name);
            rejected = vec![(version, worst.unwrap_or(TOTAL), timeline.recent.get(TOTAL))];
        }
        for (version, (_, path, method), count) in rejected {
            let symptom = HealthSymptom::Rejected {
                fleet_wide: fleet_wide.is_some(),
                endpoint: (!path.is_empty()).then(|| (path.to_owned(), method.to_owned())),
                requests: count.total,
                rejected: count.rejected,
            };
            out.push(self.finding(since(version), Some(version), symptom));
        }
    }

    fn check_failures(
        &self,
        timeline: Option<&VersionTimeline<'_>>,
        served: &ServedEndpoints,
        windows: &[(Millis, PackedWindow)],
        out: &mut Vec<HealthFinding>,
    ) {
        let mut recent = RecentRequestCounts::default();
        for (start, window) in windows {
            recent.add(self.minute - start, window);
        }
        let first_bad_version = |name, limit| {
            let is_exceeded = |count| self.limits.is_exceeded(count, limit);
            timeline.and_then(|timeline| timeline.first_bad_version(name, is_exceeded))
        };
        let fleet_is_bad = self
            .limits
            .is_exceeded(recent.total, self.limits.fleet_error_rate);
        if fleet_is_bad {
            let since = self.onset_ms(SeriesKind::Total, ("", ""), self.limits.fleet_error_rate);
            let symptom = HealthSymptom::Fleet {
                requests: recent.total.total,
                failed: recent.total.failed,
                worst: recent.most_failed(),
            };
            out.push(self.finding(
                since,
                first_bad_version(TOTAL, self.limits.fleet_error_rate),
                symptom,
            ));
        }
        let limit = self.limits.individual_error_rate;
        for kind in [SeriesKind::Endpoint, SeriesKind::Backend] {
            let mut bad: Vec<_> = recent.of_kind(kind).collect();
            bad.retain(|(name, count)| {
                let is_ignored = match kind {
                    SeriesKind::Backend => timeline.is_some_and(|it| it.is_backend_unused(*name)),
                    // Requests without a route never succeed, so their failures count only towards the fleet and the node.
                    _ => name.0 == NO_ROUTE || !served.contains(*name),
                };
                self.limits.is_exceeded(*count, limit) && !is_ignored
            });
            bad.sort_by_key(|(_, count)| std::cmp::Reverse(count.failed));
            bad.truncate(MAX_FINDINGS_PER_KIND);
            // Skip the endpoint with the most failures if the fleet-wide finding already names it.
            bad.retain(|(name, _)| {
                !(fleet_is_bad && kind == SeriesKind::Endpoint && recent.is_most_failed(name))
            });
            for ((first, second), count) in bad {
                let since = self.onset_ms(kind, (first, second), limit);
                let name = (first.to_owned(), second.to_owned());
                let (requests, failed) = (count.total, count.failed);
                let symptom = match kind {
                    SeriesKind::Backend => HealthSymptom::Backend {
                        name,
                        requests,
                        failed,
                    },
                    _ => HealthSymptom::Endpoint {
                        name,
                        requests,
                        failed,
                    },
                };
                let version = first_bad_version((kind, first, second), limit);
                out.push(self.finding(since, version, symptom));
            }
        }
    }

    /// Returns the time since which the series' error rate has reached `limit` in every minute.
    fn onset_ms(
        &self,
        kind: SeriesKind,
        (first, second): (&str, &str),
        limit: Option<f64>,
    ) -> Millis {
        let mut onset_ms = self.minute;
        for age in 0..MAX_ONSET_MINUTES {
            let Some(start) = self.minute.checked_sub(age * MINUTE_MS) else {
                break;
            };
            let key = TieredWindowKey::for_fleet(WindowTier::FleetMinute, start, self.fleet);
            let window = self.state.series(&key);
            let series = (window.as_ref()).and_then(|window| window.find(kind, first, second));
            let count = series
                .map(|series| RequestCounts::from_series(&series))
                .unwrap_or_default();
            let bad = limit.is_some_and(|limit| {
                count.failed > 0 && count.failed as f64 >= limit * count.total as f64
            });
            // The current minute may still be empty, and so may the previous one if samples are late.
            let awaits_samples = age < 2 && count.total == 0;
            if bad {
                onset_ms = start;
            } else if !awaits_samples {
                break;
            }
        }
        onset_ms
    }

    /// Adds findings for nodes that fail while others do not, and for gateways that restart.
    fn node_findings(&self, out: &mut Vec<HealthFinding>) {
        let node_findings = self.state.nodes();
        let active =
            node_findings.filter(|it| it.fleet == *self.fleet && it.state == NodeState::Active);
        let mut failing = Vec::new();
        let mut restarting = Vec::new();
        let mut active_count = 0;
        for node in active {
            active_count += 1;
            let (mut count, mut restarts, mut first) = (RequestCounts::default(), 0, self.minute);
            for start in self.minutes() {
                let key =
                    TieredWindowKey::for_node(WindowTier::NodeMinute, start, self.fleet, node.id);
                let Some(window) = self.state.series(&key) else {
                    continue;
                };
                if recent_counts::is_in_lookback(self.minute - start, count)
                    && let Some(series) = window.find(SeriesKind::Total, "", "")
                {
                    count += RequestCounts::from_series(&series);
                }
                if window.header().restarts > 0 {
                    restarts += window.header().restarts;
                    first = start;
                }
            }
            if self
                .limits
                .is_exceeded(count, self.limits.individual_error_rate)
            {
                failing.push((node.id, count));
            }
            if self.limits.restarts > 0 && restarts >= self.limits.restarts {
                restarting.push((node.id, restarts, first));
            }
        }
        // Report failing nodes individually only if some nodes do not fail. If all fail, the fleet-wide finding covers them.
        if failing.len() < active_count {
            failing.sort_by_key(|(_, count)| std::cmp::Reverse(count.failed));
            for (id, count) in failing.into_iter().take(MAX_FINDINGS_PER_KIND) {
                let symptom = HealthSymptom::Node {
                    id,
                    requests: count.total,
                    failed: count.failed,
                };
                out.push(self.finding(self.minute, None, symptom));
            }
        }
        for (id, restarts, since) in restarting.into_iter().take(MAX_FINDINGS_PER_KIND) {
            out.push(self.finding(since, None, HealthSymptom::Restarts { id, restarts }));
        }
    }

    fn check_silent_nodes(&self, out: &mut Vec<HealthFinding>) {
        let nodes = self.state.nodes();
        let late = nodes.filter_map(|node| {
            let is_active = node.fleet == *self.fleet && node.state == NodeState::Active;
            let silent_since = node.reported_until_ms.unwrap_or(0).max(node.state_since_ms);
            let silent_since = silent_since.max(node.joined_ms);
            (is_active && self.now.saturating_sub(silent_since) >= SILENCE_TIMEOUT_MS)
                .then_some((silent_since, node.id))
        });
        let late: Vec<_> = late.collect();
        if let Some(since) = late.iter().map(|(silent_since, _)| *silent_since).min() {
            let nodes = late.into_iter().map(|(_, id)| id).collect();
            out.push(self.finding(since, None, HealthSymptom::Silent { nodes }));
        }
    }
}
