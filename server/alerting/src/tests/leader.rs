//! Runs all stages on the real state machine in virtual time, as the leader does.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use krakend_domain::*;
use uuid::Uuid;

pub use super::traffic::*;
use crate::*;

pub const STEP_MS: u64 = 10_000;
const POLL_MS: u64 = 2_000;
const START_MS: Millis = 1_800_000_000_000;
const EVIDENCE_STEPS: usize = 9;
pub const PAGER: &str = "pager";

pub struct TestLeader {
    pub state: ClusterState,
    pub now: Millis,
    pub limits: AlarmLimits,
    /// The titles of the critical pages so far.
    pub pages: Vec<String>,
    pub monitor: TrafficMonitor,
    /// The backend statistics to include in every sample.
    pub backends: Vec<BackendSample>,
    index: u64,
    tracker: IncidentTracker,
    versions: TestVersions,
    evidence: VecDeque<Vec<FailureEvidence>>,
}

pub fn fleet() -> FleetName {
    FleetName::default_fleet()
}

pub fn node_id(number: u128) -> NodeId {
    NodeId(Uuid::from_u128(number))
}

pub fn destination(
    format: NotificationFormat,
    min_severity: IncidentSeverity,
) -> DestinationConfig {
    DestinationConfig {
        format,
        url: SecretText("http://hooks/secret".into()),
        key: None,
        authorization: None,
        ca_pem: None,
        dashboard_url: None,
        fleets: [].into(),
        min_severity,
    }
}

pub fn matchers(pairs: &[(&str, &str)]) -> LabelMatchers {
    LabelMatchers(
        pairs
            .iter()
            .map(|(name, value)| ((*name).into(), (*value).into()))
            .collect(),
    )
}

impl TestLeader {
    /// Two nodes that have served healthy traffic for ten minutes.
    pub fn new() -> Self {
        Self::at_level(FEATURE_LEVEL)
    }

    pub fn at_level(level: u32) -> Self {
        let mut leader = Self {
            state: ClusterState::default(),
            now: START_MS,
            limits: AlarmLimits::default(),
            pages: Vec::new(),
            monitor: TrafficMonitor::default(),
            backends: Vec::new(),
            index: 0,
            tracker: IncidentTracker::new(START_MS),
            versions: TestVersions(Vec::new()),
            evidence: VecDeque::new(),
        };
        for mut command in krakend_judge_bench::bootstrap() {
            if let Command::RaiseFeatureLevel { level: raised, .. } = &mut command {
                *raised = level;
            }
            leader.apply(command);
        }
        if level >= krakend_domain::SAFE_DEFAULTS_LEVEL {
            leader.apply(Command::opt_out_of_default_policy(
                FleetName::default_fleet(),
            ));
        }
        leader.start_node(1);
        leader.start_node(2);
        leader.publish(changing(NO_ROUTE));
        leader.set_destination(
            PAGER,
            destination(NotificationFormat::PagerDuty, IncidentSeverity::Critical),
        );
        leader.serve(10 * MINUTE_MS, &healthy());
        leader
    }

    #[track_caller]
    pub fn apply(&mut self, command: Command) {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now,
            command,
        };
        self.state.apply(self.index, &entry).result.unwrap();
    }

    pub fn change_incident(&mut self, command: IncidentCommand) {
        self.apply(Command::Incident(Box::new(command)));
    }

    pub fn change_alerting(&mut self, command: AlertingCommand) {
        self.apply(Command::Alerting(Box::new(command)));
    }

    pub fn set_destination(&mut self, name: &str, config: DestinationConfig) {
        let command = NotificationCommand::SetDestination {
            name: name.into(),
            config: Some(config),
        };
        self.apply(Command::Notification(Box::new(command)));
    }

    pub fn start_node(&mut self, number: u128) {
        self.apply(Command::RegisterNodeWith {
            registration: NodeRegistration {
                node_id: node_id(number),
                store_id: Uuid::from_u128(number),
                fleet: fleet(),
                name: format!("gateway-{number}"),
                gateway_address: String::new(),
                gossip_address: String::new(),
                gateway: GatewayKind::Embedded,
                gateway_version: String::new(),
                version: String::new(),
                lease_until_ms: 2 * START_MS,
            },
            profile: NodeProfile {
                ephemeral: true,
                ..NodeProfile::default()
            },
        });
    }

    pub fn set_states(&mut self, number: u128, states: &[NodeState]) {
        for to in states {
            let node = self.state.node(node_id(number)).unwrap();
            self.apply(Command::SetNodeState {
                node_id: node.id,
                from: node.state,
                from_since_ms: node.state_since_ms,
                to: *to,
                reason: String::new(),
            });
        }
    }

    pub fn next_publication(&mut self, version: TestVersion) -> VersionPublication {
        self.versions.0.push(version);
        let number = self.versions.0.len() as u8;
        VersionPublication {
            parent: self
                .state
                .newest_version(&fleet())
                .map(|version| version.digest),
            fleet: fleet(),
            digest: Digest([number; 32]),
            body: vec![number].into(),
            size_bytes: 1,
            author: "admin".into(),
            message: String::new(),
        }
    }

    pub fn publish(&mut self, version: TestVersion) {
        let publication = self.next_publication(version);
        self.apply(Command::Publish(publication));
        self.acknowledge(1);
        self.acknowledge(2);
    }

    /// The node applies the newest version.
    pub fn acknowledge(&mut self, node: u128) {
        let number = self.versions.0.len() as u8;
        let meta = self.state.meta();
        self.apply(Command::AcknowledgeVersion {
            node_id: node_id(node),
            epoch: meta.epoch,
            generation: meta.generation,
            number: number.into(),
            digest: Digest([number; 32]),
            rendered: Digest::default(),
            refusal: None,
        });
    }

    /// A new leader has only the stored records.
    pub fn fail_over(&mut self) {
        self.state = ClusterState::from_records(self.state.records()).unwrap();
        self.tracker = IncidentTracker::new(self.now);
        self.monitor = TrafficMonitor::default();
        self.evidence.clear();
    }

    pub fn serve(&mut self, duration_ms: u64, loads: &[Load]) {
        for _ in 0..duration_ms / STEP_MS {
            self.record(loads, 0);
            self.evaluate();
        }
    }

    /// Ticks each minute, because the group's clock does not follow a jump.
    pub fn advance(&mut self, duration_ms: u64) {
        let end_ms = self.now + duration_ms;
        while (self.now + 1).next_multiple_of(MINUTE_MS) <= end_ms {
            self.now = (self.now + 1).next_multiple_of(MINUTE_MS);
            self.apply(Command::Tick);
        }
        self.now = end_ms;
    }

    /// Time passes, and no statistics arrive.
    pub fn lose_samples(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms / STEP_MS {
            self.advance(STEP_MS);
            self.evaluate();
        }
    }

    /// Stores ten seconds of traffic, in which the first gateway restarted so often.
    pub fn record(&mut self, loads: &[Load], restarts: u64) {
        self.advance(STEP_MS);
        let mut evidence = Vec::new();
        let active = self
            .state
            .nodes()
            .filter(|node| node.state == NodeState::Active);
        for id in active.map(|node| node.id).collect::<Vec<_>>() {
            let mut endpoints = BTreeMap::<&str, (BTreeMap<u16, u64>, LatencySketch)>::new();
            for load in loads
                .iter()
                .filter(|load| load.only_node.is_none_or(|only| node_id(only) == id))
            {
                let (statuses, latency) = endpoints.entry(load.path).or_default();
                for status in &load.statuses {
                    *statuses.entry(*status).or_default() += load.count;
                }
                (0..load.count).for_each(|_| latency.add(load.latency_ms));
                evidence.extend(load.source.clone().map(|source| FailureEvidence {
                    path: load.path.into(),
                    source,
                    count: load.count,
                }));
            }
            let endpoints =
                endpoints
                    .into_iter()
                    .map(|(path, (statuses, latency))| EndpointSample {
                        endpoint: path.into(),
                        method: "GET".into(),
                        status: statuses.into_iter().collect(),
                        latency,
                    });
            let sample = StatisticsSample {
                seq: self.now,
                start_ms: self.now - STEP_MS,
                end_ms: self.now,
                endpoints: endpoints.collect(),
                backends: self.backends.clone(),
                connections: 1,
                memory_bytes: 1,
                cpu_ms: 1,
                restarts: if id == node_id(1) { restarts as _ } else { 0 },
            };
            self.apply(Command::RecordStatistics {
                node_id: id,
                stream: SampleStreamId(id.0),
                samples: vec![sample],
            });
        }
        self.evidence.push_front(evidence);
        self.evidence.truncate(EVIDENCE_STEPS);
    }

    pub fn alarms(&mut self) -> Vec<ActiveAlarm> {
        self.monitor.alarms(FleetContext {
            state: &self.state,
            fleet: &fleet(),
            limits: &self.limits,
            configurations: &self.versions,
            evidence: &self.evidence.iter().flatten().cloned().collect::<Vec<_>>(),
            now: self.now,
        })
    }

    fn evaluate(&mut self) {
        let alarms = self.alarms();
        self.observe(&alarms);
        for pending in self.deliver(PAGER) {
            if matches!(
                pending.event,
                NotificationEvent::Opened | NotificationEvent::Escalated
            ) {
                self.pages.push(pending.group.title(&self.state));
            }
        }
    }

    pub fn observe(&mut self, alarms: &[ActiveAlarm]) {
        for command in self.tracker.plan(&self.state, alarms, self.now) {
            self.apply(command);
        }
    }

    pub fn observe_for(&mut self, duration_ms: u64, alarms: &[ActiveAlarm]) {
        for _ in 0..duration_ms / POLL_MS {
            self.observe(alarms);
            self.now += POLL_MS;
        }
    }

    pub fn deliver(&mut self, name: &str) -> Vec<PendingNotification> {
        let mut delivered = Vec::new();
        while let Some(next) = pending_notifications(&self.state, name, self.now)
            .into_iter()
            .next()
        {
            let command = NotificationCommand::RecordDelivery {
                name: name.into(),
                incident: next.carrier.id,
                state: next.delivered_state(),
            };
            self.apply(Command::Notification(Box::new(command)));
            delivered.push(next);
        }
        delivered
    }

    pub fn events(&mut self, name: &str) -> Vec<NotificationEvent> {
        self.deliver(name)
            .iter()
            .map(|pending| pending.event)
            .collect()
    }

    /// The incidents of one kind, oldest first.
    pub fn incidents(&self, kind: AlarmKind) -> Vec<Arc<Incident>> {
        let all = self.state.incidents().rev();
        all.filter(|incident| kind.is_kind_of(&incident.key))
            .cloned()
            .collect()
    }

    #[track_caller]
    pub fn only_incident(&self, kind: AlarmKind) -> Arc<Incident> {
        let all = self.incidents(kind);
        assert_eq!(
            all.len(),
            1,
            "{:#?}",
            Vec::from_iter(self.state.incidents())
        );
        all[0].clone()
    }

    #[track_caller]
    pub fn only_page(&self) -> &str {
        assert_eq!(self.pages.len(), 1, "{:#?}", self.pages);
        &self.pages[0]
    }

    #[track_caller]
    pub fn assert_no_incidents(&self) {
        assert_eq!(self.state.incidents().next(), None);
    }

    #[track_caller]
    pub fn assert_recovered(&self) {
        assert_eq!(self.state.open_incidents().next(), None);
    }
}
