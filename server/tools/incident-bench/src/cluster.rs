//! The real state machine with one fleet, whose nodes follow their orders at once.

use std::ops::Range;

use bytes::Bytes;
use krakend_domain::{
    AccessChange, AccessCommand, AlertingCommand, BadResponse, CertificateValidity, ChangeImpact,
    ClusterState, Command, Digest, EndpointImpact, EndpointPattern, FleetName, LabelMatchers,
    LabelSilence, LogEntry, Millis, NO_ROUTE, NewEpoch, NewEpochReason, NodeId, NodeProfile,
    NodeRegistration, NodeState, Objective, VersionPublication, VersionRecord,
};
use uuid::Uuid;

use crate::episode::VersionChange;
use crate::fleet::{DAY_MS, FleetModel};

pub const START_MS: Millis = 1_800_000_000_000;

pub struct SimulatedCluster<'f> {
    pub model: &'f FleetModel,
    pub state: ClusterState,
    pub now: Millis,
    /// The nodes in traffic, oldest first.
    pub nodes: Vec<NodeId>,
    index: u64,
    /// The change of each publication. A version's `size_bytes` is its position, because a restore
    /// reuses version numbers.
    changes: Vec<VersionChange>,
    certificate_end_ms: Millis,
}

impl<'f> SimulatedCluster<'f> {
    pub fn new(model: &'f FleetModel, now: Millis) -> Self {
        let mut cluster = Self {
            model,
            state: ClusterState::default(),
            now,
            nodes: Vec::new(),
            index: 0,
            changes: Vec::new(),
            certificate_end_ms: 2 * START_MS,
        };
        for command in krakend_judge_bench::bootstrap() {
            cluster.apply(command);
        }
        cluster.apply(Command::opt_out_of_default_policy(
            FleetName::default_fleet(),
        ));
        cluster.publish(VersionChange {
            endpoint: None,
            changes_backends: true,
        });
        cluster.scale_to(model.nodes);
        cluster
    }

    pub fn apply(&mut self, command: Command) {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now,
            command,
        };
        let result = self.state.apply(self.index, &entry).result;
        assert!(result.is_ok(), "seed {}: {result:?}", self.model.seed);
    }

    pub fn publish(&mut self, change: VersionChange) {
        let fleet = FleetName::default_fleet();
        let position = self.changes.len() as u64;
        self.changes.push(change);
        let mut digest = Digest::default();
        digest.0[..8].copy_from_slice(&(position + 1).to_be_bytes());
        let parent = self.state.newest_version(&fleet);
        self.apply(Command::Publish(VersionPublication {
            parent: parent.map(|version| version.digest),
            fleet,
            digest,
            body: Bytes::from_static(b"{}"),
            size_bytes: position,
            author: "pipeline".into(),
            message: String::new(),
        }));
        for node_id in self.nodes.clone() {
            self.follow_order(node_id);
        }
    }

    fn follow_order(&mut self, node_id: NodeId) {
        let node = self.state.node(node_id).expect("the node is registered");
        let order = self.state.order(node);
        let version = self.state.version(&node.fleet, order.version);
        self.apply(Command::AcknowledgeVersion {
            node_id,
            epoch: self.state.meta().epoch,
            generation: order.generation,
            number: order.version,
            digest: version.expect("the fleet has a version").digest,
            rendered: Digest::default(),
            refusal: None,
        });
    }

    pub fn scale_to(&mut self, count: usize) {
        while self.nodes.len() < count {
            let node_id = NodeId(Uuid::from_u128(self.index.into()));
            self.nodes.push(node_id);
            self.register(node_id);
        }
        for node_id in self.nodes.split_off(count) {
            self.remove(node_id);
        }
    }

    fn remove(&mut self, node_id: NodeId) {
        self.apply(Command::LeaveNode {
            node_id,
            hold_seat: false,
        });
    }

    fn profile(&self) -> NodeProfile {
        NodeProfile {
            ephemeral: true,
            gateway_certificate: Some(CertificateValidity {
                not_before_ms: self.certificate_end_ms.min(self.now) - 90 * DAY_MS,
                not_after_ms: self.certificate_end_ms,
            }),
            ..NodeProfile::default()
        }
    }

    fn register(&mut self, node_id: NodeId) {
        self.apply(Command::RegisterNodeWith {
            registration: NodeRegistration {
                node_id,
                store_id: Uuid::nil(),
                fleet: FleetName::default_fleet(),
                name: format!("gateway-{}", node_id.0.as_u128()),
                gateway_address: String::new(),
                gossip_address: String::new(),
                gateway: self.model.gateway,
                gateway_version: String::new(),
                version: String::new(),
                lease_until_ms: 2 * START_MS,
            },
            profile: self.profile(),
        });
        self.follow_order(node_id);
    }

    pub fn install_certificate(&mut self, end_ms: Millis) {
        self.certificate_end_ms = end_ms;
        for node_id in self.nodes.clone() {
            let profile = self.profile();
            self.apply(Command::SetNodeProfile { node_id, profile });
        }
    }

    pub fn silence(&mut self, service: usize, period: &Range<Millis>) {
        let hosts = format!("service-{service}-*");
        self.apply(Command::Alerting(Box::new(AlertingCommand::AddSilence(
            LabelSilence {
                matchers: LabelMatchers([("host".into(), hosts)].into()),
                starts_ms: period.start,
                ends_ms: period.end,
                by: "admin".into(),
                comment: String::new(),
            },
        ))));
    }

    pub fn set_objective(&mut self, endpoint: usize, target_ppm: u32) {
        let path = self.model.endpoints[endpoint].path.clone();
        self.apply(Command::Alerting(Box::new(AlertingCommand::SetObjective {
            fleet: FleetName::default_fleet(),
            name: "availability".into(),
            objective: Some(Objective {
                endpoints: vec![EndpointPattern { method: None, path }],
                target_ppm,
                slower_than_ms: None,
                bad: [BadResponse::ServerError].into(),
                min_requests: None,
                labels: Default::default(),
            }),
        })));
    }

    pub fn revoke_token(&mut self) {
        self.apply(Command::Access(Box::new(AccessCommand {
            fleet: FleetName::default_fleet(),
            by: "admin".into(),
            change: AccessChange::AddRevocation {
                claim: "sub".into(),
                value: self.index.to_string(),
                expires_ms: None,
            },
        })));
    }

    /// Continues from a backup. The pipeline then publishes again, as a chart's hook does.
    pub fn restore(&mut self, backup: ClusterState) {
        let epoch = self.state.meta().epoch + 1;
        self.state = backup;
        self.apply(Command::BeginEpoch(NewEpoch {
            group_id: Uuid::from_u128(self.index.into()),
            epoch,
            cause: NewEpochReason::Restored,
            manager_id: Uuid::nil(),
            message: String::new(),
        }));
        let known = self.state.nodes();
        let gone =
            known.filter(|node| node.state != NodeState::Removed && !self.nodes.contains(&node.id));
        for node_id in gone.map(|node| node.id).collect::<Vec<_>>() {
            self.remove(node_id);
        }
        for node_id in self.nodes.clone() {
            self.register(node_id);
        }
        self.publish(VersionChange {
            endpoint: None,
            changes_backends: false,
        });
    }

    /// The impact that a manager would derive from the documents.
    pub fn impact(&self, old: &VersionRecord, new: &VersionRecord) -> ChangeImpact {
        let first = old.size_bytes.min(new.size_bytes) as usize + 1;
        let changes = &self.changes[first..old.size_bytes.max(new.size_bytes) as usize + 1];
        let mut impacts = ChangeImpact::default();
        for (index, endpoint) in self.model.endpoints.iter().enumerate() {
            let mut impact = EndpointImpact::default();
            for change in changes {
                if change.endpoint.is_none_or(|changed| changed == index) {
                    impact.is_changed = true;
                    impact.backends_changed |= change.changes_backends;
                }
            }
            impacts
                .0
                .insert((endpoint.path.clone(), "GET".into()), impact);
        }
        impacts
            .0
            .insert((NO_ROUTE.into(), String::new()), EndpointImpact::default());
        impacts
    }
}
