//! Plans what a company does in each hour: traffic, versions, pod churn, incidents, tokens, keys
//! and their usage.

use std::collections::VecDeque;
use std::time::Duration;

use krakend_domain::{
    AccessChange, AccessCommand, ApiKeyUsage, AuditActor, AuditChannel, ClusterState, Command,
    CompactSample, FleetName, HOUR_MS, IncidentCommand, IncidentKey, IncidentObservation,
    IncidentSeverity, IncidentSubject, JoinRole, JoinTokenRecord, MINUTE_MS, Millis, NewApiKey,
    NodeCertificateInfo, NodeProfile, SampleStreamId, SecretId, StatisticsSample, TokenRecord,
    TokenRole, VersionPublication,
};
use rand::{Rng, RngExt, SeedableRng, rngs::StdRng};
use uuid::Uuid;

use super::catalog::CatalogWorkload;
use crate::commands::{AUTHOR, digest_of, node_id, registration};
use crate::traffic::NodeTraffic;

const DAY_MS: u64 = 24 * HOUR_MS;
const PODS: usize = 3;
const POD_REPLACEMENT_HOURS: u64 = 6;
const DOCUMENT_BYTES: usize = 13_000;
const FILE_BYTES: usize = 4_000;

/// The company's position in its routine.
pub struct Workload {
    fleet: FleetName,
    traffic: NodeTraffic,
    /// The numbers of the running pods, oldest first.
    pods: VecDeque<u128>,
    hour: u64,
    now_ms: Millis,
    rng: StdRng,
}

impl Workload {
    pub fn new(endpoints: u32) -> Self {
        Self {
            fleet: FleetName::default_fleet(),
            traffic: NodeTraffic {
                endpoints,
                requests_per_second: f64::from(endpoints) / 200.0,
                first_name: 0,
            },
            pods: VecDeque::new(),
            hour: 0,
            now_ms: 0,
            rng: StdRng::seed_from_u64(1),
        }
    }

    /// Returns the changes of the next hour, which begins at `now_ms`.
    pub fn next_hour(&mut self, state: &ClusterState, now_ms: Millis) -> Vec<Command> {
        self.hour += 1;
        self.now_ms = now_ms;
        let mut commands = Vec::new();
        if self.hour.is_multiple_of(POD_REPLACEMENT_HOURS) {
            commands.extend(self.pods.pop_front().map(|pod| Command::LeaveNode {
                node_id: node_id(pod),
                hold_seat: false,
            }));
        }
        if self.pods.len() < PODS {
            commands.extend(self.start_pod());
        }
        match self.hour % 24 {
            9 => commands.extend(self.publish_bundle(state)),
            10 => commands.push(self.open_incident()),
            11 => commands.extend(end_incidents(state)),
            12 => commands.extend(self.create_tokens()),
            13 => commands.extend(self.change_access()),
            14 => commands.extend(self.catalog(state).index_serving_version()),
            15 => commands.extend(self.catalog(state).record_last_requests()),
            16 => commands.push(self.catalog(state).record_key_usage()),
            _ => {}
        }
        commands
    }

    fn catalog<'a>(&'a self, state: &'a ClusterState) -> CatalogWorkload<'a> {
        CatalogWorkload {
            state,
            fleet: &self.fleet,
            traffic: &self.traffic,
            now_ms: self.now_ms,
        }
    }

    fn start_pod(&mut self) -> [Command; 4] {
        let pod = u128::from(self.hour);
        self.pods.push_back(pod);
        let node_id = node_id(pod);
        [
            Command::RegisterNodeWith {
                registration: registration(pod, &self.fleet),
                profile: NodeProfile {
                    ephemeral: true,
                    ..NodeProfile::default()
                },
            },
            Command::RecordCertificate {
                node_id,
                certificate: NodeCertificateInfo {
                    secret: SecretId([1; 8]),
                    not_after_ms: self.now_ms + 30 * DAY_MS,
                },
            },
            Command::SetLabels {
                node_id,
                labels: [("zone".into(), format!("zone-{}", pod % 3))].into(),
            },
            Command::SetMetricsAddress {
                node_id,
                address: "192.0.2.1:9091".into(),
            },
        ]
    }

    /// Returns one sample of each pod, which has the whole hour's requests.
    pub fn samples(&mut self) -> Vec<Command> {
        let mut commands = Vec::new();
        for &pod in &self.pods {
            let sample = StatisticsSample {
                seq: self.hour,
                start_ms: self.now_ms - MINUTE_MS,
                end_ms: self.now_ms,
                ..self
                    .traffic
                    .sample(Duration::from_millis(HOUR_MS), &mut self.rng)
            };
            commands.push(Command::RecordSamples {
                node_id: node_id(pod),
                stream: SampleStreamId(Uuid::from_u128(pod)),
                samples: vec![CompactSample::from(&sample)],
            });
        }
        commands
    }

    /// Publishes a version with a new file, in which an endpoint has a new name.
    fn publish_bundle(&mut self, state: &ClusterState) -> [Command; 2] {
        self.traffic.first_name += 1;
        let file = self.compressed_bytes(FILE_BYTES);
        let file_digest = digest_of(&file);
        let document = self.compressed_bytes(DOCUMENT_BYTES);
        let newest = state.newest_version(&self.fleet);
        let publish = Command::PublishWith {
            publication: VersionPublication {
                fleet: self.fleet.clone(),
                parent: newest.map(|version| version.digest),
                digest: digest_of(&document),
                size_bytes: document.len() as u64,
                body: document.into(),
                author: AUTHOR.into(),
                message: "Rename an endpoint".into(),
            },
            upload: None,
            options: Box::default(),
            files: Some(vec![file_digest]),
        };
        let store = Command::StoreFile {
            fleet: self.fleet.clone(),
            sha256: file_digest,
            body: file.into(),
            upload: None,
        };
        [store, self.api_request(publish)]
    }

    fn compressed_bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.rng.fill_bytes(&mut bytes);
        bytes
    }

    fn open_incident(&self) -> Command {
        let subject = IncidentSubject::Endpoint {
            method: "GET".into(),
            path: format!("/v1/resource-{}", self.traffic.first_name),
        };
        Command::Incident(Box::new(IncidentCommand::Observe(IncidentObservation {
            key: IncidentKey {
                kind: "endpoint-failing".into(),
                fleet: Some(self.fleet.clone()),
                subject,
            },
            severity: IncidentSeverity::Critical,
            since_ms: self.now_ms,
            value: None,
            version: None,
            description: "half of its requests fail".into(),
        })))
    }

    fn create_tokens(&mut self) -> [Command; 2] {
        let name = format!("pipeline-{}", self.hour);
        let token = Command::CreateToken(TokenRecord {
            id: Uuid::from_u128(self.rng.random()),
            sha256: digest_of(&name),
            name,
            role: TokenRole::Operator,
            created_by: AUTHOR.into(),
            expires_ms: Some(self.now_ms + DAY_MS),
        });
        let join_token = Command::CreateJoinToken(JoinTokenRecord {
            id: Uuid::from_u128(self.rng.random()),
            fleet: self.fleet.clone(),
            secret_sha256: digest_of(self.hour.to_be_bytes()),
            created_by: AUTHOR.into(),
            expires_ms: self.now_ms + DAY_MS,
            max_uses: 10,
            uses: 0,
            role: JoinRole::Node,
        });
        [self.api_request(token), self.api_request(join_token)]
    }

    /// Creates and uses an API key that is valid for ten days, and revokes a user's tokens for a day.
    fn change_access(&mut self) -> [Command; 3] {
        let name = format!("customer-{}", self.hour);
        let digest = digest_of(&name);
        let key = NewApiKey {
            name,
            digest,
            suffix: "9f3a".into(),
            roles: vec!["gold".into()],
            expires_ms: Some(self.now_ms + 10 * DAY_MS),
        };
        let usage = ApiKeyUsage {
            requests: 100,
            errors: 1,
            last_used_ms: self.now_ms,
        };
        let changes = [
            AccessChange::ImportKeys(vec![key]),
            AccessChange::RecordUsage(vec![(digest, usage)]),
            AccessChange::AddRevocation {
                claim: "sub".into(),
                value: format!("user-{}", self.hour),
                expires_ms: Some(self.now_ms + DAY_MS),
            },
        ];
        changes.map(|change| {
            Command::Access(Box::new(AccessCommand {
                fleet: self.fleet.clone(),
                change,
                by: AUTHOR.into(),
            }))
        })
    }

    /// Wraps a command as the HTTP API does.
    fn api_request(&mut self, command: Command) -> Command {
        let key = Uuid::from_u128(self.rng.random()).to_string();
        let audited = Command::Audited {
            actor: AuditActor {
                token_id: None,
                name: AUTHOR.into(),
                role: Some(TokenRole::Admin),
                address: Some("192.0.2.7".into()),
                via: AuditChannel::Api,
                request: "POST /v1".into(),
                action: None,
            },
            command: Box::new(command),
        };
        Command::Idempotent {
            request: digest_of(&key),
            key,
            command: Box::new(audited),
        }
    }
}

fn end_incidents(state: &ClusterState) -> impl Iterator<Item = Command> {
    let ids = state.open_incidents().map(|incident| incident.id);
    ids.map(|id| Command::Incident(Box::new(IncidentCommand::End { id })))
}
