//! Tests of folding, retention and merging of windows, and helpers for other statistics tests.

mod closing;
mod eviction;
mod folding;
mod live;
mod queries;
mod stale_series;

use proptest::prelude::*;
use uuid::Uuid;

use super::*;
use crate::{
    BackendSample, ClusterState, Command, EndpointSample, GatewayKind, LatencySketch, LogEntry,
    NodeRegistration, RecordKey, SampleStreamId, StatisticsSample,
};

/// The start time of the tests, aligned to a full hour.
pub(crate) const START_MS: Millis = 1_800_000_000_000 / HOUR_MS * HOUR_MS;

pub(crate) struct TestCluster {
    pub state: ClusterState,
    index: u64,
    pub now: Millis,
    seq: u64,
}

impl TestCluster {
    pub fn bootstrapped() -> Self {
        Self::at_level(crate::FEATURE_LEVEL)
    }

    pub fn at_level(level: u32) -> Self {
        let mut group = Self {
            state: ClusterState::default(),
            index: 0,
            now: START_MS,
            seq: 0,
        };
        group.apply(Command::test_bootstrap());
        group.apply(Command::RaiseFeatureLevel {
            level,
            by: "admin".into(),
        });
        for node in 1..=2 {
            group.register(node, FleetName::default_fleet());
        }
        group
    }

    fn register(&mut self, node: u128, fleet: FleetName) {
        self.apply(Command::RegisterNode(NodeRegistration {
            node_id: id(node),
            store_id: Uuid::from_u128(node),
            fleet,
            name: format!("node-{node}"),
            gateway_address: String::new(),
            gossip_address: String::new(),
            gateway: GatewayKind::Embedded,
            gateway_version: String::new(),
            version: String::new(),
            lease_until_ms: u64::MAX,
        }));
    }

    pub fn apply(&mut self, command: Command) -> crate::ApplyOutcome {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now,
            command,
        };
        let outcome = self.state.apply(self.index, &entry);
        assert!(outcome.result.is_ok(), "{:?}", outcome.result);
        outcome
    }

    /// Records a node's sample that began at `start_ms`.
    fn record(&mut self, node: u128, start_ms: Millis, endpoints: Vec<EndpointSample>) {
        let sample = StatisticsSample {
            backends: vec![backend(3, 1)],
            ..sample(start_ms, endpoints)
        };
        self.send(node, sample);
    }

    /// Records a node's sample with the next sequence number.
    pub fn send(&mut self, node: u128, sample: StatisticsSample) {
        self.seq += 1;
        let sample = StatisticsSample {
            seq: self.seq,
            ..sample
        };
        let node_id = id(node);
        let stream = SampleStreamId(Uuid::from_u128(9));
        if !self.state.has_rule(crate::ApplyRule::Budget) {
            let samples = vec![sample];
            self.apply(Command::RecordStatistics {
                node_id,
                stream,
                samples,
            });
            return;
        }
        let samples = vec![CompactSample::from(&sample)];
        self.apply(Command::RecordSamples {
            node_id,
            stream,
            samples,
        });
    }

    /// Advances the clock with one tick per minute, as in an idle group.
    pub fn advance(&mut self, ms: u64) {
        let until = self.now + ms;
        while self.now < until {
            self.now = (self.now + MINUTE_MS).min(until);
            self.apply(Command::Tick);
        }
    }

    fn run_query(&self, range_ms: u64) -> StatisticsResult {
        query_statistics(&self.state, &self.query(range_ms))
    }

    fn query(&self, range_ms: u64) -> StatisticsQuery {
        let to = self.now + MINUTE_MS;
        let from = to.saturating_sub(range_ms + MINUTE_MS);
        let (from_ms, to_ms, step_ms) = plan_step((from, to), None, self.now).expect("a range");
        StatisticsQuery {
            fleet: FleetName::default_fleet(),
            node: None,
            endpoint: None,
            method: None,
            backend: None,
            team: None,
            endpoint_backends: None,
            from_ms,
            to_ms,
            step_ms,
            top: None,
            order: RowSortOrder::Requests,
        }
    }

    /// Asserts that a reloaded state accounts for the same size. Otherwise managers would evict different windows.
    fn assert_round_trip(&self) {
        let loaded = ClusterState::from_records(self.state.records());
        let shared = self.state.rebuild_from_records(self.state.records());
        for loaded in [loaded, shared].map(|it| it.expect("readable")) {
            assert_eq!(loaded.series_bytes(), self.state.series_bytes());
            assert_eq!(loaded.series_meta(), self.state.series_meta());
            assert!(loaded.records().eq(self.state.records()));
        }
    }
}

pub(crate) fn sample(start_ms: Millis, endpoints: Vec<EndpointSample>) -> StatisticsSample {
    StatisticsSample {
        seq: 0,
        start_ms,
        end_ms: start_ms + 10_000,
        endpoints,
        backends: Vec::new(),
        connections: 5,
        memory_bytes: 1 << 20,
        cpu_ms: 1_000,
        restarts: 0,
    }
}

pub(crate) fn backend(calls: u64, errors: u64) -> BackendSample {
    BackendSample {
        host: "http://b".into(),
        url_pattern: "/x".into(),
        calls,
        errors,
        timeouts: errors,
        latency: latency(&[4.0]),
    }
}

pub(crate) fn id(number: u128) -> NodeId {
    NodeId(Uuid::from_u128(number))
}

fn latency(values: &[f64]) -> LatencySketch {
    let mut sketch = LatencySketch::default();
    for value in values {
        sketch.add(*value);
    }
    sketch
}

pub(crate) fn endpoint(name: &str, status: &[(u16, u64)], values: &[f64]) -> EndpointSample {
    EndpointSample {
        endpoint: name.into(),
        method: "GET".into(),
        status: status.to_vec(),
        latency: latency(values),
    }
}

fn one_endpoint(name: &str, requests: u64) -> Vec<EndpointSample> {
    vec![endpoint(name, &[(200, requests)], &[5.0])]
}

#[test]
fn a_month_keeps_every_request_though_the_windows_change() {
    let mut group = TestCluster::bootstrapped();
    for (sent, day) in (0..28).enumerate() {
        group.record(1, group.now, one_endpoint("/a", 10));
        group.record(2, group.now, one_endpoint("/b", 1));
        assert_eq!(
            group.run_query(30 * 24 * HOUR_MS).total.requests(),
            11 * (sent as u64 + 1),
            "day {day}"
        );
        group.advance(24 * HOUR_MS);
    }
    let result = group.run_query(30 * 24 * HOUR_MS);
    let nodes: Vec<_> = result.nodes.iter().map(|it| it.merged.requests()).collect();
    assert_eq!(nodes, [280, 28]);
    assert_eq!(result.steps.len(), 28, "one hour of each day");
    assert!(
        group
            .state
            .windows_from(WindowTier::NodeDetail, 0)
            .next()
            .is_none()
    );
    let oldest = group.state.windows_from(WindowTier::FleetMinute, 0).next();
    assert!(oldest.is_none_or(|(key, _)| key.start_ms + 24 * HOUR_MS >= group.now));
    group.assert_round_trip();
    group.advance(31 * 24 * HOUR_MS);
    assert_eq!(group.run_query(30 * 24 * HOUR_MS).total.requests(), 0);
    let remaining: Vec<_> = group
        .state
        .windows_from(WindowTier::FleetTotal, 0)
        .collect();
    assert_eq!(remaining.len(), 1, "counters for Prometheus never go back");
    assert_eq!(group.state.series_count(), 1);
}

#[test]
fn a_sample_that_comes_hours_late_is_in_its_minute_and_in_its_hour_once() {
    let mut group = TestCluster::bootstrapped();
    group.record(1, START_MS, one_endpoint("/a", 1));
    group.advance(5 * HOUR_MS);
    group.record(1, START_MS + 10_000, one_endpoint("/a", 10));
    group.advance(HOUR_MS);
    assert_eq!(group.run_query(7 * HOUR_MS).total.requests(), 11);
    assert_eq!(
        group.run_query(7 * HOUR_MS).endpoints[0].merged.requests(),
        11
    );
    let mut hours = group.query(48 * HOUR_MS);
    hours.step_ms = HOUR_MS;
    assert_eq!(query_statistics(&group.state, &hours).total.requests(), 11);
    let total = TieredWindowKey::for_fleet(WindowTier::FleetTotal, 0, &FleetName::default_fleet());
    let total = group.state.series(&total).expect("a total");
    let mut all = MergedSeries::default();
    all.add(&total.find(SeriesKind::Total, "", "").expect("there"));
    assert_eq!(all.requests(), 11);
}

#[test]
fn samples_from_a_clock_far_ahead_still_expire() {
    let mut group = TestCluster::bootstrapped();
    group.record(1, START_MS + 400 * 24 * HOUR_MS, one_endpoint("/a", 1));
    assert_eq!(group.run_query(HOUR_MS).total.requests(), 1);
    group.advance(32 * 24 * HOUR_MS);
    assert_eq!(group.state.series_count(), 1, "the fleet's total alone");
}

#[test]
fn above_the_limit_the_oldest_windows_go_and_the_total_stays() {
    let mut group = TestCluster::bootstrapped();
    let many = |requests| -> Vec<_> {
        let names = (0..200).map(|index| format!("/endpoint/{index}"));
        names
            .map(|name| endpoint(&name, &[(200, requests)], &[5.0, 80.0]))
            .collect()
    };
    group.apply(Command::SetStatisticsLimit {
        max_bytes: 1 << 20,
        by: "manager-1".into(),
    });
    for _ in 0..180 {
        group.record(1, group.now, many(1));
        group.advance(MINUTE_MS);
        assert!(group.state.series_bytes() < (1 << 20) + 40_000);
    }
    assert!(group.state.series_meta().evicted > 0);
    let newest = group.run_query(HOUR_MS);
    assert!(newest.total.requests() > 0, "the newest windows stay");
    let oldest = group.state.windows_from(WindowTier::FleetMinute, 0).next();
    assert!(oldest.is_some_and(|(key, _)| key.start_ms > START_MS));
    let total = TieredWindowKey::for_fleet(WindowTier::FleetTotal, 0, &FleetName::default_fleet());
    assert!(group.state.series(&total).is_some());
    group.assert_round_trip();
}

#[test]
fn a_tick_does_a_bounded_piece_of_work_and_catches_up() {
    let mut group = TestCluster::bootstrapped();
    for minute in 0..120 {
        group.record(1, START_MS + minute * MINUTE_MS, one_endpoint("/a", 1));
        group.now += MINUTE_MS;
    }
    // After two hours without a tick, 118 minutes are waiting to be folded.
    let mut ticks = 0;
    while group.state.series_meta().folded_until_ms + 3 * MINUTE_MS < group.now {
        let outcome = group.apply(Command::Tick);
        let hours = |it: &&RecordKey| matches!(it, RecordKey::Series(key) if key.tier == WindowTier::FleetHour);
        // A tick folds into two hours at most, and closes one.
        assert!(outcome.changed.iter().filter(hours).count() <= 3);
        ticks += 1;
    }
    assert!((7..=9).contains(&ticks), "{ticks}");
    assert_eq!(group.run_query(3 * HOUR_MS).total.requests(), 120);
}

#[test]
fn a_minute_that_changes_after_its_export_is_exported_again() {
    let mut group = TestCluster::bootstrapped();
    group.record(1, START_MS, one_endpoint("/a", 1));
    group.advance(10 * MINUTE_MS);
    group.record(1, START_MS + 1_000, one_endpoint("/a", 1));
    assert!(
        group.state.series_meta().late.is_empty(),
        "nobody passes on"
    );
    let report = |until_ms, late, exported_index| Command::ReportExport {
        until_ms,
        late,
        exported_index,
    };
    group.apply(report(START_MS + 5 * MINUTE_MS, vec![], group.index));
    group.record(1, START_MS + 60_000, one_endpoint("/a", 1));
    let exported_index = group.index;
    group.record(1, START_MS + 70_000, one_endpoint("/a", 1));
    let late = |group: &TestCluster| -> Vec<Millis> {
        let late = group.state.series_meta().late.iter();
        late.map(|(minute, _)| *minute).collect()
    };
    assert_eq!(late(&group), [START_MS + 60_000]);
    group.apply(report(0, vec![START_MS + 60_000], exported_index));
    assert_eq!(
        late(&group),
        [START_MS + 60_000],
        "it changed after it was read"
    );
    group.apply(report(0, vec![START_MS + 60_000], exported_index + 1));
    assert!(late(&group).is_empty());
    assert_eq!(
        group.state.series_meta().exported_until_ms,
        START_MS + 5 * MINUTE_MS
    );
}

proptest! {
    /// All statistics depend on merging, so it must be commutative, associative and lossless.
    #[test]
    fn merging_packed_windows_is_adding(parts in prop::collection::vec(
        prop::collection::vec((0_u8..6, 200_u16..600, 1_u64..1_000, 0.0_f64..1e7), 0..8), 1..6)
    ) {
        let packed: Vec<PackedWindow> = parts.iter().map(|rows| {
            let endpoints = rows.iter().map(|(name, code, count, ms)| {
                endpoint(&format!("/{name}"), &[(*code, *count)], &[*ms])
            });
            PackedWindow::from_sample(&StatisticsSample {
                seq: 1, start_ms: 0, end_ms: 10, endpoints: endpoints.collect(), backends: vec![],
                connections: 1, memory_bytes: 1, cpu_ms: 1, restarts: 1,
            })
        }).collect();
        let empty = PackedWindow::default();
        let left = packed.iter().fold(empty.clone(), |sum, it| sum.merge(it));
        let right = packed.iter().rev().fold(empty, |sum, it| it.merge(&sum));
        prop_assert_eq!(&left, &right);
        let (mut requests, mut measured) = (0, 0);
        for series in left.series().filter(|it| it.kind == SeriesKind::Endpoint) {
            let mut merged = MergedSeries::default();
            merged.add(&series);
            requests += merged.requests();
            measured += merged.latency_count();
        }
        let sent: u64 = parts.iter().flatten().map(|row| row.2).sum();
        prop_assert_eq!(requests, sent);
        prop_assert_eq!(measured, parts.iter().flatten().count() as u64);
        prop_assert_eq!(left.header().covered_ms, 10 * parts.len() as u64);
    }
}

proptest! {
    /// A single pass over both sorted lists must find the same series as an exhaustive search, whichever series either list
    /// lacks.
    #[test]
    fn chosen_series_are_found_in_one_pass(
        held in prop::collection::btree_set((0_u8..12, 0_u8..3), 0..16),
        chosen in prop::collection::btree_set((0_u8..2, 0_u8..12, 0_u8..3), 0..8),
    ) {
        let text = |name: u8, method: u8| (format!("/{name}"), format!("M{method}"));
        let mut endpoints: Vec<EndpointSample> = Vec::new();
        let mut backends: Vec<BackendSample> = Vec::new();
        for (name, method) in &held {
            let (first, second) = text(*name, *method);
            backends.push(BackendSample { host: first.clone(), url_pattern: second.clone(), ..backend(1, 0) });
            endpoints.push(EndpointSample { method: second, ..endpoint(&first, &[(200, 1)], &[1.0]) });
        }
        backends.truncate(5);
        let packed = PackedWindow::from_sample(&StatisticsSample { backends, ..sample(0, endpoints) });
        let names: Vec<(SeriesKind, (String, String))> = chosen.iter().map(|(kind, name, method)| {
            ([SeriesKind::Endpoint, SeriesKind::Backend][usize::from(*kind)], text(*name, *method))
        }).collect();
        let wanted: Vec<_> = names.iter().enumerate()
            .map(|(index, (kind, (first, second)))| ((*kind, first.as_str(), second.as_str()), index)).collect();
        let mut wanted = wanted;
        wanted.sort_unstable();
        let key = |series: &PackedSeries<'_>| (series.kind, series.first.to_owned(), series.second.to_owned());
        let found: Vec<_> = packed.select(&wanted).map(|(index, series)| (index, key(&series))).collect();
        let expected: Vec<_> = packed.series()
            .filter_map(|series| {
                let index = wanted.iter().find(|it| it.0 == (series.kind, series.first, series.second))?.1;
                Some((index, key(&series)))
            }).collect();
        prop_assert_eq!(found, expected);
    }
}
