//! A test fixture: the state of a small group with one node and its statistics.

use krakend_alerting::ActiveAlarm;
use krakend_domain::{
    BackendSample, CanarySelector, ClusterState, Command, Digest, EndpointSample, FEATURE_LEVEL,
    FleetName, GatewayKind, IncidentCommand, LatencySketch, LogEntry, MINUTE_MS, Millis,
    NodeCountOrPercent, NodeId, NodeRegistration, NodeState, RolloutOptions, RolloutReason,
    RolloutStep, SampleStreamId, StatisticsSample, TokenRecord, TokenRole, VersionPublication,
};
use uuid::Uuid;

pub const START: Millis = 1_800_000_000_000;
pub const NODE: NodeId = NodeId(Uuid::from_u128(3));

pub fn registration(gateway: GatewayKind) -> NodeRegistration {
    NodeRegistration {
        node_id: NODE,
        store_id: Uuid::from_u128(4),
        fleet: "default".parse().expect("a name"),
        name: "node, one".into(),
        gateway_address: String::new(),
        gossip_address: String::new(),
        gateway,
        gateway_version: String::new(),
        version: String::new(),
        lease_until_ms: u64::MAX,
    }
}

pub struct TestGroup {
    pub state: ClusterState,
    pub index: u64,
    pub now: Millis,
}

impl TestGroup {
    pub fn bootstrapped(gateway: GatewayKind) -> Self {
        let mut group = Self {
            state: ClusterState::default(),
            index: 0,
            now: START,
        };
        group.apply(Command::Bootstrap {
            group_id: Uuid::from_u128(1),
            first_token: TokenRecord {
                id: Uuid::from_u128(2),
                name: "admin".into(),
                role: TokenRole::Admin,
                sha256: Digest([7; 32]),
                created_by: "bootstrap".into(),
                expires_ms: None,
            },
        });
        group.apply(Command::RaiseFeatureLevel {
            level: FEATURE_LEVEL,
            by: "admin".into(),
        });
        group.apply(Command::opt_out_of_default_policy(
            FleetName::default_fleet(),
        ));
        group.apply(Command::RegisterNode(registration(gateway)));
        group
    }

    /// Publishes the next version.
    pub fn publish(&mut self, options: RolloutOptions) {
        let fleet = FleetName::default_fleet();
        let newest = self.state.newest_version(&fleet);
        let publication = VersionPublication {
            parent: newest.map(|it| it.digest),
            digest: Digest([newest.map_or(1, |it| it.number as u8 + 1); 32]),
            fleet,
            body: crate::document::compress(b"{}").expect("compressed").into(),
            size_bytes: 2,
            author: "admin".into(),
            message: String::new(),
        };
        self.apply(Command::PublishWith {
            publication,
            upload: None,
            options: Box::new(options),
            files: None,
        });
    }

    /// Lets the node apply or refuse a version.
    pub fn acknowledge(&mut self, number: u8, refusal: Option<&str>) {
        let (meta, digest) = (self.state.meta(), Digest([number; 32]));
        self.apply(Command::AcknowledgeVersion {
            node_id: NODE,
            epoch: meta.epoch,
            generation: meta.generation,
            number: number.into(),
            digest,
            rendered: digest,
            refusal: refusal.map(Into::into),
        });
    }

    /// Rolls out v2 to the node, and fails the rollout. The node has not applied the rollback yet.
    pub fn fail_rollout(&mut self, reason: RolloutReason) {
        self.begin_rollback(reason);
        self.advance_rollout(RolloutStep::FinishRollback);
    }

    /// Like [`Self::fail_rollout`], but the rollout still waits for the node to go back.
    pub fn begin_rollback(&mut self, reason: RolloutReason) {
        self.switch_canary();
        self.advance_rollout(RolloutStep::Fail(reason, None));
    }

    /// Publishes v1, and rolls out v2 to the node as its canary.
    pub fn switch_canary(&mut self) {
        self.publish(RolloutOptions::default());
        self.acknowledge(1, None);
        let mut options = RolloutOptions::default();
        options.policy.canary = Some(CanarySelector::Size(NodeCountOrPercent::Nodes(1)));
        self.publish(options);
        self.advance_rollout(RolloutStep::Begin);
        self.advance_rollout(RolloutStep::Switch(vec![NODE]));
        self.acknowledge(2, None);
    }

    pub fn advance_rollout(&mut self, step: RolloutStep) {
        let fleet = FleetName::default_fleet();
        let rollout = self.state.latest_rollout(&fleet).expect("a rollout");
        self.apply(Command::AdvanceRollout {
            fleet,
            id: rollout.id,
            revision: rollout.revision,
            step: Box::new(step),
        });
    }

    pub fn open_incident(&mut self, alarm: ActiveAlarm) {
        let command = IncidentCommand::Observe(alarm.to_observation());
        self.apply(Command::Incident(Box::new(command)));
    }

    pub fn set_node_state(&mut self, to: NodeState) {
        let node = self.state.node(NODE).expect("a node");
        self.apply(Command::SetNodeState {
            node_id: NODE,
            from: node.state,
            from_since_ms: node.state_since_ms,
            to,
            reason: String::new(),
        });
    }

    pub fn apply(&mut self, command: Command) {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now,
            command,
        };
        let outcome = self.state.apply(self.index, &entry);
        assert!(outcome.result.is_ok(), "{:?}", outcome.result);
    }

    pub fn record_sample(&mut self, seq: u64, start_ms: Millis, requests: u64) {
        let mut latency = LatencySketch::default();
        latency.add(5.0);
        let sample = StatisticsSample {
            seq,
            start_ms,
            end_ms: start_ms + 10_000,
            endpoints: vec![EndpointSample {
                endpoint: "/a b".into(),
                method: "GET".into(),
                status: vec![
                    (200, requests),
                    (500, 1),
                    (EndpointSample::BYTES_SENT, 100 * requests),
                ],
                latency: latency.clone(),
            }],
            backends: vec![BackendSample {
                host: "http://b".into(),
                url_pattern: "/x".into(),
                calls: requests,
                errors: 1,
                timeouts: 0,
                latency,
            }],
            connections: 1,
            memory_bytes: 1_000,
            cpu_ms: 10,
            restarts: 0,
        };
        self.apply(Command::RecordStatistics {
            node_id: NODE,
            stream: SampleStreamId(Uuid::from_u128(9)),
            samples: vec![sample],
        });
    }

    pub fn advance_minutes(&mut self, minutes: u64) {
        for _ in 0..minutes {
            self.now += MINUTE_MS;
            self.apply(Command::Tick);
        }
    }
}
