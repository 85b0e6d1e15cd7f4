//! Runs the health check and the tracker in virtual time, as the leader does.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::*;
use crate::series::{NO_ROUTE, OTHER_SERIES};
use crate::{ChangeImpact, EndpointImpact, EndpointSample};

pub(super) const STEP_MS: u64 = 10_000;

pub(super) struct SimulatedLeader {
    pub group: TestCluster,
    pub tracker: IncidentTracker,
    pub live: LiveSeries,
    /// By version. The documents of the others cannot be read.
    pub endpoints: BTreeMap<u64, Arc<EndpointSet>>,
    /// The versions that change the `tls` section.
    pub tls_changes: Vec<u64>,
    /// The versions that change the endpoint `/a`.
    pub endpoint_changes: Vec<u64>,
    /// The current results of the manager's rules beside the health check.
    pub other_observations: Vec<IncidentObservation>,
}

/// The traffic of ten seconds.
#[derive(Clone, Copy, Default)]
pub(super) struct Traffic {
    /// Successful and failed requests, by endpoint.
    pub endpoints: &'static [(&'static str, u64, u64)],
    /// The same for the second node, which by default has no requests.
    pub second_node: &'static [(&'static str, u64, u64)],
    pub successful_backend_calls: u64,
    pub failed_backend_calls: u64,
    /// The status of the failed requests, if it is not 500.
    pub status: Option<u16>,
    /// The status of the other requests, if it is not 200.
    pub other_status: Option<u16>,
    /// The latency of the failed requests. Others have none.
    pub failure_ms: Option<f64>,
    /// The failed TLS handshakes of the first node.
    pub failed_handshakes: u64,
    pub second_node_failed_handshakes: u64,
}

pub(super) fn traffic(endpoints: &'static [(&'static str, u64, u64)]) -> Traffic {
    Traffic {
        endpoints,
        ..Traffic::default()
    }
}

pub(super) const HEALTHY: &[(&str, u64, u64)] = &[("/a", 10, 0), ("/b", 1_000, 0)];
pub(super) const A_FAILS: &[(&str, u64, u64)] = &[("/a", 0, 10), ("/b", 1_000, 0)];

impl SimulatedLeader {
    pub fn new() -> Self {
        let group = TestCluster::bootstrapped();
        let mut leader = Self {
            tracker: IncidentTracker::new(0),
            live: LiveSeries::new(group.now, u64::MAX),
            endpoints: BTreeMap::new(),
            tls_changes: Vec::new(),
            endpoint_changes: Vec::new(),
            other_observations: Vec::new(),
            group,
        };
        leader.publish();
        leader.serve(6 * MINUTE_MS, traffic(HEALTHY));
        leader
    }

    pub fn apply(&mut self, command: IncidentCommand) {
        self.group.apply(Command::Incident(Box::new(command)));
    }

    pub fn observe(&mut self, observations: &[IncidentObservation]) {
        for command in self
            .tracker
            .plan(&self.group.state, observations, self.group.now)
        {
            self.apply(command);
        }
    }

    pub fn observe_for(&mut self, duration_ms: u64, observations: &[IncidentObservation]) {
        for _ in 0..duration_ms / 2_000 {
            self.observe(observations);
            self.group.advance(2_000);
        }
    }

    /// A new leader has only the stored records.
    pub fn fail_over(&mut self) {
        self.group.state = ClusterState::from_records(self.group.state.records()).expect("records");
        self.tracker = IncidentTracker::new(self.group.now);
        self.live = LiveSeries::new(self.group.now, u64::MAX);
    }

    pub fn next_publication(&self) -> VersionPublication {
        let fleet = FleetName::default_fleet();
        let newest = self.group.state.newest_version(&fleet);
        let number = newest.map_or(1, |it| it.number as u8 + 1);
        VersionPublication {
            parent: newest.map(|it| it.digest),
            fleet,
            digest: Digest([number; 32]),
            body: vec![number].into(),
            size_bytes: 1,
            author: "admin".into(),
            message: String::new(),
        }
    }

    pub fn publish(&mut self) {
        let publication = self.next_publication();
        let digest = publication.digest;
        self.group.apply(Command::Publish(publication));
        for node in 1..=2 {
            self.acknowledge(node, digest.0[0].into(), digest);
        }
    }

    pub fn acknowledge(&mut self, node: u128, number: u64, digest: Digest) {
        let meta = self.group.state.meta();
        self.group.apply(Command::AcknowledgeVersion {
            node_id: id(node),
            epoch: meta.epoch,
            generation: meta.generation,
            number,
            digest,
            rendered: digest,
            refusal: None,
        });
    }

    pub fn serve(&mut self, duration_ms: u64, traffic: Traffic) {
        for _ in 0..duration_ms / STEP_MS {
            let start_ms = self.group.now;
            self.group.advance(STEP_MS);
            let status = traffic.status.unwrap_or(500);
            for (node, rows, failed_handshakes) in [
                (1, traffic.endpoints, traffic.failed_handshakes),
                (
                    2,
                    traffic.second_node,
                    traffic.second_node_failed_handshakes,
                ),
            ] {
                let rows = rows.iter().map(|(path, good, failed)| {
                    let latencies = traffic.failure_ms.map(|it| vec![it; *failed as usize]);
                    let statuses = [
                        (traffic.other_status.unwrap_or(200), *good),
                        (status, *failed),
                    ];
                    endpoint(path, &statuses, &latencies.unwrap_or_default())
                });
                let handshakes = (failed_handshakes > 0).then(|| EndpointSample {
                    method: OTHER_SERIES.into(),
                    ..endpoint(NO_ROUTE, &[(400, failed_handshakes)], &[])
                });
                let rows = rows.chain(handshakes);
                let failed = traffic.failed_backend_calls;
                let calls = traffic.successful_backend_calls + failed;
                let backends =
                    Vec::from_iter((node == 1 && calls > 0).then(|| backend(calls, failed)));
                let sample = StatisticsSample {
                    seq: start_ms,
                    backends,
                    ..sample(start_ms, rows.collect())
                };
                let stream = (id(node), SampleStreamId(uuid::Uuid::nil()));
                let live = [LiveSample::from_sample(&sample)];
                self.live
                    .add(self.group.now, &FleetName::default_fleet(), stream, &live);
                self.group.send(node, sample);
            }
            self.evaluate();
        }
    }

    pub fn evaluate(&mut self) {
        let report = self.health();
        let observations = report.findings.iter().map(|it| IncidentObservation {
            key: it.symptom.incident_key(&it.fleet),
            since_ms: it.since_ms,
            value: Some(it.symptom.value()),
            version: it.version,
            ..observation("", severity(&it.symptom))
        });
        let observations = observations.chain(self.other_observations.clone());
        self.observe(&observations.collect::<Vec<_>>());
    }

    pub fn health(&self) -> HealthReport {
        let live = |fleet: &_| Some(self.live.steps_of(fleet));
        check_health(
            &self.group.state,
            &HealthLimits::default(),
            &|it| self.endpoints.get(&it.number).cloned(),
            &|old, new| self.impact(old.number + 1..=new.number).into(),
            &live,
            self.group.now,
        )
    }

    fn impact(&self, versions: RangeInclusive<u64>) -> ChangeImpact {
        let includes = |changes: &[u64]| changes.iter().any(|it| versions.contains(it));
        let impact = EndpointImpact {
            is_changed: includes(&self.endpoint_changes),
            listener_changed: includes(&self.tls_changes),
            ..EndpointImpact::default()
        };
        let impacts = ["/a", NO_ROUTE].map(|it| ((it.into(), String::new()), impact.clone()));
        ChangeImpact(impacts.into())
    }

    /// The incidents of one kind, oldest first.
    pub fn incidents(&self, kind: &str) -> Vec<Incident> {
        let all = self.group.state.incidents().rev();
        all.filter(|it| it.key.kind == kind)
            .map(|it| Incident::clone(it))
            .collect()
    }

    #[track_caller]
    pub fn only_incident(&self, kind: &str) -> Incident {
        let all = self.incidents(kind);
        assert_eq!(all.len(), 1, "{all:#?}");
        all[0].clone()
    }
}

fn severity(symptom: &HealthSymptom) -> IncidentSeverity {
    match *symptom {
        HealthSymptom::Fleet {
            requests, failed, ..
        } if failed as f64 >= OUTAGE_SHARE * requests as f64 => IncidentSeverity::Critical,
        HealthSymptom::ClientErrors {
            is_fleet_wide: true,
            ..
        } => IncidentSeverity::Critical,
        _ => IncidentSeverity::Warning,
    }
}

pub(super) fn observation(kind: &str, severity: IncidentSeverity) -> IncidentObservation {
    IncidentObservation {
        key: IncidentKey {
            kind: kind.into(),
            fleet: None,
            subject: IncidentSubject::Group,
        },
        severity,
        since_ms: Millis::MAX,
        value: None,
        version: None,
        description: String::new(),
    }
}
