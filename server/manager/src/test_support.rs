//! A test fixture: the state of a small group with one node and its statistics.

use krakend_domain::{
    BackendSample, ClusterState, Command, Digest, EndpointSample, FEATURE_LEVEL, GatewayKind,
    LatencySketch, LogEntry, MINUTE_MS, Millis, NodeId, NodeRegistration, SampleStreamId,
    StatisticsSample, TokenRecord, TokenRole,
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
        group.apply(Command::RegisterNode(registration(gateway)));
        group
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
