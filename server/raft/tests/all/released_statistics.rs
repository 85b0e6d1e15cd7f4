//! Tests that statistics at feature level 12 give the records that release 0.2.0 gives, which a mixed group compares.

use crate::support::raise_level;
use krakend_domain::{
    BackendSample, ClusterState, Command, EndpointSample, FleetName, GatewayKind, HOUR_MS,
    LatencySketch, LogEntry, MINUTE_MS, NodeId, NodeRegistration, RecordKey, SampleStreamId,
    StatisticsSample,
};
use uuid::Uuid;

use crate::support::bootstrap;

/// The digest of the scenario's records at the end of each of its days, as release 0.2.0 computes them.
const RELEASED_DIGESTS: [u64; 3] = [
    16440151042657415209,
    1077725264678153496,
    6747097210726135854,
];
const NODES: u64 = 3;

#[derive(Default)]
struct Scenario {
    state: ClusterState,
    index: u64,
    now_ms: u64,
}

impl Scenario {
    fn apply(&mut self, command: Command) {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now_ms,
            command,
        };
        self.state.apply(self.index, &entry).result.unwrap();
    }

    fn record(&mut self, node: u64, start_ms: u64) {
        let seq = self.index;
        let mut latency = LatencySketch::default();
        for request in 0..20 {
            latency.add((5 + (seq + request) % 30) as f64);
        }
        let endpoint = |number| EndpointSample {
            endpoint: format!("/v1/orders/{}", (seq + number) % 70),
            method: "GET".into(),
            status: vec![(200, 19), (503, 1)],
            latency: latency.clone(),
        };
        let backend = BackendSample {
            host: "http://orders".into(),
            url_pattern: "/".into(),
            calls: 20,
            errors: 1,
            timeouts: 0,
            latency: latency.clone(),
        };
        let sample = StatisticsSample {
            seq,
            start_ms,
            end_ms: start_ms + 10_000,
            endpoints: (0..50).map(endpoint).collect(),
            backends: vec![backend],
            connections: node,
            memory_bytes: seq,
            cpu_ms: 7,
            restarts: 0,
        };
        self.apply(Command::RecordStatistics {
            node_id: node_id(node),
            stream: SampleStreamId(Uuid::nil()),
            samples: vec![sample],
        });
    }

    /// Runs a day of samples, some of them late. Restarts now and then, which moves windows into blocks.
    fn run_day(&mut self) {
        for step in 0..144 {
            self.record(1 + step % NODES, self.now_ms);
            self.record(1, self.now_ms + MINUTE_MS);
            if step % 5 == 0 {
                self.record(1 + step % 2, self.now_ms - step % 7 * 10 * MINUTE_MS);
            }
            self.now_ms += 10 * MINUTE_MS;
            self.apply(Command::Tick);
            if step % 36 == 0 {
                self.state = ClusterState::from_records(self.state.records()).unwrap();
            }
        }
    }

    /// The FNV-1a hash of all records and of the accounted size.
    fn digest(&self) -> u64 {
        // The first token has a random id.
        let is_token = |key: &[u8]| matches!(RecordKey::from_bytes(key), Ok(RecordKey::Token(_)));
        let records = self.state.records().filter(|(key, _)| !is_token(key));
        let bytes = records.flat_map(|(key, value)| key.into_iter().chain(value));
        let bytes = bytes.chain(self.state.series_bytes().to_le_bytes());
        bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        })
    }
}

pub fn register_node(node: u64) -> Command {
    Command::RegisterNode(NodeRegistration {
        node_id: node_id(node),
        store_id: Uuid::from_u128(node.into()),
        fleet: FleetName::default_fleet(),
        name: format!("node-{node}"),
        gateway_address: String::new(),
        gossip_address: String::new(),
        gateway: GatewayKind::Embedded,
        gateway_version: String::new(),
        version: String::new(),
        lease_until_ms: u64::MAX,
    })
}

pub fn node_id(node: u64) -> NodeId {
    NodeId(Uuid::from_u128(node.into()))
}

#[test]
fn late_samples_and_evictions_give_the_records_of_the_release() {
    let mut scenario = Scenario {
        now_ms: 500_000 * HOUR_MS,
        ..Scenario::default()
    };
    scenario.apply(bootstrap(Uuid::nil()));
    scenario.apply(raise_level(12));
    for node in 1..=NODES {
        scenario.apply(register_node(node));
    }
    let digests = [8 << 20, 2 << 20, 1 << 20].map(|max_bytes| {
        scenario.apply(Command::SetStatisticsLimit {
            max_bytes,
            by: "manager".into(),
        });
        scenario.run_day();
        scenario.digest()
    });
    assert!(scenario.state.series_meta().evicted > 0);
    assert_eq!(digests, RELEASED_DIGESTS);
}
