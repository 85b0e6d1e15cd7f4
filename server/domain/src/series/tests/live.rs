//! Tests of the leader's live statistics by node, endpoint and backend.

use super::*;
use crate::series::{LiveSample, LiveSeries};

const MAX_BYTES: u64 = 64 << 20;

/// A leader that receives the nodes' samples.
struct TestLeader {
    group: TestCluster,
    live: LiveSeries,
}

impl TestLeader {
    fn elected(max_bytes: u64) -> Self {
        let group = TestCluster::bootstrapped();
        let live = LiveSeries::new(group.now, max_bytes);
        Self { group, live }
    }

    /// Receives a node's ten-second sample that ends now.
    fn receive(&mut self, node: u128, seq: u64, endpoints: Vec<EndpointSample>) {
        let sample = StatisticsSample {
            seq,
            backends: vec![backend(seq, 1)],
            ..sample(self.group.now - LIVE_WINDOW_MS, endpoints)
        };
        self.receive_sample(node, &sample);
    }

    fn receive_sample(&mut self, node: u128, sample: &StatisticsSample) {
        let fleet = FleetName::default_fleet();
        let stream = (id(node), SampleStreamId(Uuid::from_u128(node)));
        let samples = [LiveSample::from_sample(sample)];
        self.live.add(self.group.now, &fleet, stream, &samples);
    }

    /// A query for the last ten minutes, in steps of ten seconds.
    fn query(&self) -> StatisticsQuery {
        let now = self.group.now;
        let mut query = self.group.query(HOUR_MS);
        let range = (now - 10 * MINUTE_MS, now);
        (query.from_ms, query.to_ms, query.step_ms) =
            plan_step(range, Some(LIVE_WINDOW_MS), now).expect("planned");
        query
    }

    fn run_query(&self, query: &mut StatisticsQuery) -> StatisticsResult {
        assert!(query.needs_leader());
        query
            .fit_to_retention(&self.group.state, true)
            .expect("answered");
        self.live.steps(query).run_query(&self.group.state, query)
    }
}

fn requests_by_step(result: &StatisticsResult) -> Vec<u64> {
    let steps = result.steps.values();
    steps.map(|step| step.merged.requests()).collect()
}

#[test]
fn a_node_an_endpoint_and_a_backend_have_their_own_steps_of_ten_seconds() {
    let mut leader = TestLeader::elected(MAX_BYTES);
    for seq in 1..=3 {
        leader.group.now += LIVE_WINDOW_MS;
        let both = [one_endpoint("/a", seq), one_endpoint("/b", 10)].concat();
        leader.receive(1, seq, both);
        leader.receive(2, seq, one_endpoint("/a", 100));
    }
    let mut node_query = leader.query();
    node_query.node = Some(id(1));
    let result = leader.run_query(&mut node_query);
    assert_eq!(requests_by_step(&result), [11, 12, 13]);
    let names = result.endpoints.iter().map(|row| row.first.as_str());
    assert!(names.eq(["/a", "/b"]));
    assert_eq!(result.series_step_ms, LIVE_WINDOW_MS);
    assert_eq!(result.endpoint_series[0].steps.len(), 3);
    assert_eq!(result.backend_series[0].first, "http://b");
    assert_eq!(result.process.len(), 3);
    assert_eq!(result.nodes.len(), 1);

    let mut endpoint_query = leader.query();
    endpoint_query.endpoint = Some("/a".into());
    let result = leader.run_query(&mut endpoint_query);
    assert_eq!(requests_by_step(&result), [101, 102, 103]);
    let by_node = result.nodes.iter().map(|row| row.merged.requests());
    assert!(by_node.eq([36, 300]));
    endpoint_query.node = Some(id(1));
    assert_eq!(
        requests_by_step(&leader.run_query(&mut endpoint_query)),
        [1, 2, 3]
    );

    let mut backend_query = leader.query();
    backend_query.backend = Some("http://b/x".into());
    let result = leader.run_query(&mut backend_query);
    let calls = result.backend_steps.values();
    let calls = calls.map(|step| step.counter(PackedSeries::CALLS));
    assert!(calls.eq([2, 4, 6]));
}

#[test]
fn a_resent_sample_counts_once() {
    let mut leader = TestLeader::elected(MAX_BYTES);
    leader.group.now += LIVE_WINDOW_MS;
    for seq in [1, 1, 2, 1, 2] {
        leader.receive(1, seq, one_endpoint("/a", 5));
    }
    let mut query = leader.query();
    query.node = Some(id(1));
    assert_eq!(requests_by_step(&leader.run_query(&mut query)), [10]);
}

#[test]
fn a_new_leader_omits_earlier_steps_and_reports_where_its_data_starts() {
    let mut leader = TestLeader::elected(MAX_BYTES);
    // The leader is elected in the middle of a step, whose first part may have gone to its predecessor.
    let elected = leader.group.now + 3_000;
    leader.live = LiveSeries::new(elected, MAX_BYTES);
    for seq in 1..=2 {
        leader.group.now += LIVE_WINDOW_MS;
        leader.receive(1, seq, one_endpoint("/a", seq));
    }
    let mut query = leader.query();
    query.node = Some(id(1));
    let result = leader.run_query(&mut query);
    assert_eq!(requests_by_step(&result), [2]);
    assert_eq!(result.detail_from_ms, Some(START_MS + LIVE_WINDOW_MS));
    assert_eq!(
        query.from_ms,
        START_MS + LIVE_WINDOW_MS,
        "its rates are of that time"
    );
}

#[test]
fn the_oldest_steps_are_evicted_by_age_and_by_size() {
    let mut leader = TestLeader::elected(MAX_BYTES);
    for seq in 1..=100 {
        leader.group.now += LIVE_WINDOW_MS;
        leader.receive(1, seq, one_endpoint("/a", 1));
    }
    let ten_minutes = leader.live.bytes();
    let mut query = leader.query();
    query.node = Some(id(1));
    // The range is widened to whole minutes.
    assert_eq!(leader.run_query(&mut query).total.requests(), 64);

    let max_bytes = ten_minutes / 4;
    leader.live = LiveSeries::new(START_MS, max_bytes);
    for seq in 1..=100 {
        leader.group.now += LIVE_WINDOW_MS;
        leader.receive(1, seq, one_endpoint("/a", 1));
        assert!(leader.live.bytes() <= max_bytes);
    }
    let mut query = leader.query();
    query.node = Some(id(1));
    let requests = leader.run_query(&mut query).total.requests();
    assert!((10..20).contains(&requests), "{requests}");
    let covered = (leader.group.now - query.from_ms) / LIVE_WINDOW_MS;
    assert_eq!(requests, covered, "what is told is complete");
}

/// Prints the memory use that `server/tools/bench/FIGURES.md` quotes.
#[test]
fn ten_minutes_of_a_hundred_nodes_with_two_hundred_endpoints_fit_the_size_limit() {
    let mut leader = TestLeader::elected(MAX_BYTES);
    let status = [(200, 3), (EndpointSample::BYTES_SENT, 4_321)];
    let name = |index: u32| format!("/v1/resource-{index:03}/{{id}}/items");
    let latencies = |index: u32| [1.0, 1.3, 2.1].map(|factor| factor * f64::from(index + 2));
    let endpoints = (0..200).map(|index| endpoint(&name(index), &status, &latencies(index)));
    let backends = (0..200).map(|index| BackendSample {
        host: "http://backend.example.org:8000".into(),
        url_pattern: name(index),
        latency: latency(&latencies(index)),
        ..backend(3, 0)
    });
    let sample = StatisticsSample {
        seq: 1,
        backends: backends.collect(),
        ..sample(leader.group.now, endpoints.collect())
    };
    for node in 0..100 {
        leader.receive_sample(node, &sample);
    }
    let ten_minutes = 60 * leader.live.bytes();
    println!("{} MiB", ten_minutes >> 20);
    assert!(ten_minutes <= MAX_BYTES, "{ten_minutes}");
}
