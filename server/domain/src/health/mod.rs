//! Detects problems that node liveness alone would hide: 5xx responses, 4xx responses that began with a configuration version, a
//! drop in traffic, gateways that restart unexpectedly, and nodes that serve but report no statistics. The only inputs are the
//! statistics, the versions, the events and the stored incidents.
//!
//! Clients cause 4xx responses too, so each rule about them needs other evidence of an outage:
//!
//! | module | evidence |
//! | --- | --- |
//! | `rejections` | they began with a version |
//! | `unserved` | an endpoint has lost its successes |
//! | `refusing_fleets` | the whole fleet has lost its successes |
//! | `refusing_nodes` | other nodes serve the same requests |

mod canary_onset;
mod cancellations;
mod crash_loops;
mod failing_nodes;
mod failures;
mod live_onset;
mod lockouts;
mod onset;
mod outage_share;
mod recent_counts;
mod refusals;
mod refusing_fleets;
mod refusing_nodes;
mod rejections;
mod removed_endpoints;
mod restarts;
mod symptom;
#[cfg(test)]
mod tests;
mod traffic_counts;
mod unserved;
mod untested_versions;
mod version_timeline;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::series::{
    LIVE_WINDOW_MS, MINUTE_MS, SeriesKind, TieredWindowKey, WindowTier, align_down,
};
use crate::{
    ChangeImpact, ClusterState, EventKind, FleetName, Incident, IncidentKey, IncidentSubject,
    LiveStatisticsSnapshot, Millis, NodeState, VersionRecord,
};
use recent_counts::{CountedSeries, FailureClass, RequestCounts};
pub use refusals::Refusal;
pub use removed_endpoints::{EndpointReader, EndpointSet, REMOVED_ENDPOINT_VERSIONS};
pub use symptom::HealthSymptom;
use version_timeline::VersionTimeline;

/// From this share of a fleet's requests, failures and requests for removed endpoints are critical.
pub const OUTAGE_SHARE: f64 = 0.1;
/// How many recent minutes are searched for failing requests and restarts.
const LOOKBACK_MINUTES: u64 = 10;
/// An active node that reports no statistics for this long counts as silent.
pub const SILENCE_TIMEOUT_MS: u64 = 3 * MINUTE_MS;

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
    /// Number of unexpected restarts of one gateway, or of successive crashes of ephemeral nodes, within ten minutes.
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

/// Returns a fleet's ten-second statistics, which only the leader has.
pub type LiveStatisticsReader<'a> = dyn Fn(&FleetName) -> Option<LiveStatisticsSnapshot> + 'a;

/// Returns the impact of changing from one version to another.
pub type VersionComparator<'a> = dyn Fn(&VersionRecord, &VersionRecord) -> Arc<ChangeImpact> + 'a;

/// Checks the health of every fleet.
pub fn check_health(
    state: &ClusterState,
    limits: &HealthLimits,
    endpoints: &EndpointReader<'_>,
    compare_versions: &VersionComparator<'_>,
    live: &LiveStatisticsReader<'_>,
    now: Millis,
) -> HealthReport {
    let mut report = HealthReport::default();
    let latest_incidents = state
        .incidents()
        .rev()
        .map(|it| (&it.key, it.as_ref()))
        .collect();
    for fleet in state.fleets() {
        let live = live(&fleet.name);
        let check = FleetHealthCheck {
            live: live.as_ref(),
            latest_incidents: &latest_incidents,
            last_switch_ms: last_switch_ms(state, &fleet.name),
            error_free_ms: error_free_ms(state, &fleet.name, now),
            state,
            limits,
            endpoints,
            compare_versions,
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
        check.check_nodes(&mut report.findings);
        check.check_refusing_nodes(&mut report.findings);
        check.check_restarts(&mut report.findings);
        report.findings.extend(check.check_crash_loop());
        check.check_silent_nodes(&mut report.findings);
        if check.is_healthy(timeline.as_ref(), &report.findings[first_finding..]) {
            report.healthy_fleets.insert(fleet.name.clone());
        }
    }
    report
}

/// Whether the fleet had requests in the five minutes before `time_ms`, as far as its per-minute statistics reach back.
pub fn had_traffic_before(state: &ClusterState, fleet: &FleetName, time_ms: Millis) -> bool {
    let starts =
        (0..5).map_while(|age| align_down(time_ms, MINUTE_MS).checked_sub(age * MINUTE_MS));
    let mut windows = starts.filter_map(|it| {
        state.series(&TieredWindowKey::for_fleet(
            WindowTier::FleetMinute,
            it,
            fleet,
        ))
    });
    windows.any(|it| {
        it.find(SeriesKind::Total, "", "")
            .is_some_and(|it| RequestCounts::from_series(&it).total > 0)
    })
}

/// Whether most requests to an incident's endpoint or backend failed in its way, in a minute that began well after `time_ms`.
pub(crate) fn has_failed_after(
    state: &ClusterState,
    incident: &Incident,
    time_ms: Millis,
    now: Millis,
) -> bool {
    let (name, class) = match &incident.key.subject {
        IncidentSubject::Endpoint { method, path } => (
            (SeriesKind::Endpoint, path.as_str(), method.as_str()),
            FailureClass::of_endpoint_incident(&incident.key.kind),
        ),
        IncidentSubject::Backend { host, url_pattern } => (
            (SeriesKind::Backend, host.as_str(), url_pattern.as_str()),
            Some(FailureClass::ServerError),
        ),
        _ => return false,
    };
    let (Some(class), Some(fleet)) = (class, &incident.key.fleet) else {
        return false;
    };
    let starts =
        ((time_ms + LIVE_WINDOW_MS).next_multiple_of(MINUTE_MS)..=now).step_by(MINUTE_MS as usize);
    let mut windows = starts.filter_map(|it| {
        state.series(&TieredWindowKey::for_fleet(
            WindowTier::FleetMinute,
            it,
            fleet,
        ))
    });
    windows.any(|it| CountedSeries { name, class }.counts_in(&it).error_rate() >= 0.5)
}

/// When an active node last changed from one version to another. The version that a node gets when it joins is no change.
fn last_switch_ms(state: &ClusterState, fleet: &FleetName) -> Option<Millis> {
    let active = state
        .nodes_of(fleet)
        .filter(|it| it.state == NodeState::Active);
    let switches = active.filter_map(|node| {
        let applied = node.applied.as_ref()?;
        let is_newer_than_node = state
            .version(fleet, applied.number)
            .is_some_and(|it| it.published_ms > node.joined_ms);
        (is_newer_than_node || applied.at_ms > node.joined_ms + MINUTE_MS).then_some(applied.at_ms)
    });
    switches.max()
}

/// How long the whole fleet has served requests without a 5xx response, up to two minutes. The ten-second totals show a recovery
/// before the current minute does.
fn error_free_ms(state: &ClusterState, fleet: &FleetName, now: Millis) -> u64 {
    let starts =
        (0..12).map_while(|age| align_down(now, LIVE_WINDOW_MS).checked_sub(age * LIVE_WINDOW_MS));
    let windows = starts.filter_map(|start| {
        state.series(&TieredWindowKey::for_fleet(
            WindowTier::FleetLive,
            start,
            fleet,
        ))
    });
    let counts = windows.filter_map(|it| {
        Some(RequestCounts::from_series(&it.find(
            SeriesKind::Total,
            "",
            "",
        )?))
    });
    let error_free = counts
        .filter(|it| it.total > 0)
        .take_while(|it| it.failed == 0)
        .count() as u64;
    // The newest window may lack the samples of some nodes.
    error_free.saturating_sub(1) * LIVE_WINDOW_MS
}

/// The inputs for checking one fleet at one point in time.
struct FleetHealthCheck<'a> {
    /// The newest incident of each key.
    latest_incidents: &'a BTreeMap<&'a IncidentKey, &'a Incident>,
    last_switch_ms: Option<Millis>,
    error_free_ms: u64,
    live: Option<&'a LiveStatisticsSnapshot>,
    state: &'a ClusterState,
    limits: &'a HealthLimits,
    endpoints: &'a EndpointReader<'a>,
    compare_versions: &'a VersionComparator<'a>,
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

    fn latest_incident(&self, symptom: &HealthSymptom) -> Option<&Incident> {
        self.latest_incidents
            .get(&symptom.incident_key(self.fleet))
            .copied()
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
        let first_finding = out.len();
        let ordered = self.ordered_endpoints();
        self.check_rejections(timeline, &ordered, &windows, out);
        let is_fleet_wide = |it: &HealthFinding| {
            matches!(
                it.symptom,
                HealthSymptom::Rejected {
                    fleet_wide: true,
                    ..
                }
            )
        };
        if !out[first_finding..].iter().any(is_fleet_wide) {
            out.extend(
                self.check_handshakes()
                    .or_else(|| self.check_rejecting_fleet()),
            );
        }
        self.check_failures(&self.served_endpoints(), &windows, out);
        self.check_unserved(&ordered, &windows, out);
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
        let mut late: Vec<_> = late.collect();
        // Nodes cannot report while there is no leader.
        let mut recent = self
            .state
            .events()
            .take_while(|it| it.time_ms + SILENCE_TIMEOUT_MS > self.now);
        let is_open = self
            .latest_incident(&HealthSymptom::Silent { nodes: Vec::new() })
            .is_some_and(Incident::is_open);
        if !late.is_empty() && !is_open && recent.any(|it| it.kind == EventKind::LeaderElected) {
            late.clear();
        }
        if let Some(since) = late.iter().map(|(silent_since, _)| *silent_since).min() {
            let nodes = late.into_iter().map(|(_, id)| id).collect();
            out.push(self.finding(since, None, HealthSymptom::Silent { nodes }));
        }
    }
}
