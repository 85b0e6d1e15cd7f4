//! Runs the alarm rules, the tracker and the notifier as the leader does.

use std::collections::BTreeMap;
use std::sync::Arc;

use krakend_alerting::{
    ActiveAlarm, AlarmLimits, BackendOutline, CallFailure as AlertingFailure, ConfigurationOutline,
    ConfigurationReader, EVIDENCE_PERIOD_MS, EndpointName, FailureEvidence, FailureSource,
    FleetContext, IncidentTracker, NotificationEvent, PendingNotification, TrafficMonitor,
    pending_notifications,
};
use krakend_domain::{
    CauseKind, ChangeImpact, Command, DestinationConfig, FleetName, IncidentSeverity, MINUTE_MS,
    Millis, NotificationCommand, NotificationFormat, SecretText, VersionRecord,
};

use crate::cluster::SimulatedCluster;
use crate::fleet::FleetModel;
use crate::responses::{CallFailure, RecordedCause};
use crate::simulation::{Page, PagerLog};
use crate::teams::{self, TEAMS};
use crate::traffic::{CauseCounts, SAMPLE_MS, url_pattern};

const PAGER: &str = "pager";
const POLL_INTERVAL_MS: usize = 2_000;

pub struct SimulatedLeader {
    monitor: TrafficMonitor,
    tracker: IncidentTracker,
    outline: Arc<ConfigurationOutline>,
    /// As on a real leader, the nodes are asked only once there is an alarm.
    evidence: Vec<FailureEvidence>,
}

struct SimulatedConfigurations<'a> {
    cluster: &'a SimulatedCluster<'a>,
    outline: &'a Arc<ConfigurationOutline>,
}

impl ConfigurationReader for SimulatedConfigurations<'_> {
    fn outline(&self, _: &VersionRecord) -> Option<Arc<ConfigurationOutline>> {
        Some(self.outline.clone())
    }

    fn impact(&self, old: &VersionRecord, new: &VersionRecord) -> Arc<ChangeImpact> {
        self.cluster.impact(old, new).into()
    }
}

impl SimulatedLeader {
    pub fn new(cluster: &SimulatedCluster<'_>) -> Self {
        let model = cluster.model;
        let endpoints = model.endpoints.iter().map(|endpoint| {
            let backends = endpoint.services.iter().map(|service| {
                let hosts = model.services[*service].hosts.iter().map(String::as_str);
                BackendOutline::new(hosts, &url_pattern(&endpoint.path, *service))
            });
            (EndpointName::new("GET", &endpoint.path), backends.collect())
        });
        Self {
            monitor: TrafficMonitor::default(),
            tracker: IncidentTracker::new(cluster.now),
            outline: Arc::new(endpoints.collect()),
            evidence: Vec::new(),
        }
    }

    pub fn add_pager(cluster: &mut SimulatedCluster<'_>) {
        cluster.apply(Command::Notification(Box::new(
            NotificationCommand::SetDestination {
                name: PAGER.into(),
                config: Some(pager_config()),
            },
        )));
        teams::add_teams(cluster);
    }

    /// Runs until the next samples are due.
    pub fn run(
        &mut self,
        cluster: &mut SimulatedCluster<'_>,
        causes: &BTreeMap<Millis, CauseCounts>,
        log: &mut PagerLog,
    ) {
        let start_ms = cluster.now;
        cluster.now += 1_000;
        let alarms = self.alarms(cluster);
        self.evidence.clear();
        if !alarms.is_empty() {
            let recent = causes.range(cluster.now - EVIDENCE_PERIOD_MS - MINUTE_MS + 1..);
            let counts = recent.flat_map(|(_, counts)| counts);
            self.evidence
                .extend(counts.map(|((endpoint, cause), count)| FailureEvidence {
                    path: cluster.model.endpoints[*endpoint].path.clone(),
                    source: to_source(cluster.model, *cause),
                    count: *count,
                }));
        }
        for now in (cluster.now..start_ms + SAMPLE_MS).step_by(POLL_INTERVAL_MS) {
            cluster.now = now;
            let is_idle = alarms.is_empty() && cluster.state.open_incidents().next().is_none();
            for command in self.tracker.plan(&cluster.state, &alarms, now) {
                cluster.apply(command);
            }
            if is_idle {
                break;
            }
            log.pages.extend(notify(cluster, PAGER));
            for team in TEAMS {
                notify(cluster, team);
            }
            for destination in [PAGER].into_iter().chain(TEAMS) {
                log.lost
                    .extend(teams::lost_pages(&cluster.state, destination, now));
            }
        }
        cluster.now = start_ms;
    }

    fn alarms(&mut self, cluster: &SimulatedCluster<'_>) -> Vec<ActiveAlarm> {
        self.monitor.alarms(FleetContext {
            state: &cluster.state,
            fleet: &FleetName::default_fleet(),
            limits: &AlarmLimits::default(),
            configurations: &SimulatedConfigurations {
                cluster,
                outline: &self.outline,
            },
            evidence: &self.evidence,
            now: cluster.now,
        })
    }
}

pub fn pager_config() -> DestinationConfig {
    DestinationConfig {
        format: NotificationFormat::PagerDuty,
        url: SecretText(String::new()),
        key: None,
        authorization: None,
        ca_pem: None,
        dashboard_url: None,
        fleets: Default::default(),
        min_severity: IncidentSeverity::Warning,
    }
}

fn to_source(model: &FleetModel, cause: RecordedCause) -> FailureSource {
    match cause {
        RecordedCause::Call {
            service,
            replica,
            failure,
        } => FailureSource::Call {
            host: replica.map(|replica| model.services[service].hosts[replica].clone()),
            failure: match failure {
                CallFailure::Refused => AlertingFailure::Refused,
                CallFailure::Timeout => AlertingFailure::Timeout,
                CallFailure::Status(status) => AlertingFailure::Status(status),
            },
        },
        RecordedCause::Rejection { reason, status } => FailureSource::Rejection {
            reason: reason.into(),
            title: reason.into(),
            status,
        },
    }
}

fn notify(cluster: &mut SimulatedCluster<'_>, destination: &str) -> Vec<Page> {
    let mut pages = Vec::new();
    for pending in pending_notifications(&cluster.state, destination, cluster.now) {
        if matches!(
            pending.event,
            NotificationEvent::Opened | NotificationEvent::Escalated
        ) {
            pages.push(to_page(cluster, &pending));
            if destination == TEAMS[0] {
                teams::acknowledge(cluster, pending.group.lead());
            }
        }
        cluster.apply(Command::Notification(Box::new(
            NotificationCommand::RecordDelivery {
                name: destination.into(),
                incident: pending.carrier.id,
                state: pending.delivered_state(),
            },
        )));
    }
    pages
}

fn to_page(cluster: &SimulatedCluster<'_>, pending: &PendingNotification) -> Page {
    let state = &cluster.state;
    let lead = pending.group.lead();
    let cause = state.incident_cause(lead.id);
    let named = |kind| {
        cause
            .filter(|cause| cause.kind == kind)
            .map(|cause| cause.name.as_str())
    };
    let version = lead
        .version
        .and_then(|number| state.version(&FleetName::default_fleet(), number));
    let mut nodes = cluster.nodes.iter();
    Page {
        time_ms: cluster.now,
        severity: lead.severity,
        summary: format!("{} ({})", pending.group.title(state), lead.key.kind),
        hosts: named(CauseKind::Host)
            .into_iter()
            .flat_map(|names| names.split(", "))
            .map(Into::into)
            .collect(),
        node: nodes.position(|id| {
            named(CauseKind::Node).is_some_and(|name| state.node_name(*id) == Some(name))
        }),
        version_published_ms: version.map(|version| version.published_ms),
    }
}
