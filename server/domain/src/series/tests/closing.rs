//! Tests of closed windows, of the migration to them, and of compact samples.

use super::*;
use crate::series::compact::{compact, expand, is_compact};

/// Endpoints whose latencies spread over about fifty bins, with `requests` requests each.
fn busy_endpoints(count: usize, requests: u64) -> Vec<EndpointSample> {
    let latencies: Vec<f64> = (0..requests)
        .map(|request| 10.0 * 1.03_f64.powi((request * 7 % 40) as i32))
        .collect();
    let status = [(200, requests - 1), (503, 1)];
    let names = (0..count).map(|index| format!("/v1/orders/{index}/é"));
    names
        .map(|name| endpoint(&name, &status, &latencies))
        .collect()
}

/// Records a sample of each node every half hour, and a late one every few hours.
fn record_two_days(group: &mut TestCluster) {
    for step in 0..96 {
        group.record(1, group.now, busy_endpoints(8, 100 + step));
        group.record(2, group.now, busy_endpoints(5, 3));
        if step % 9 == 8 {
            group.record(2, group.now - 3 * HOUR_MS, busy_endpoints(9, 50));
        }
        group.advance(30 * MINUTE_MS);
    }
}

/// Everything that queries over an hour, a day and a month return, with and without filters.
fn query_results(group: &TestCluster) -> Vec<String> {
    let describe = |merged: &MergedSeries| {
        format!(
            "{:?} {} {:?}",
            merged.counters,
            merged.sum_us,
            merged.bins()
        )
    };
    let mut results = Vec::new();
    for range_ms in [HOUR_MS, DAY_MS, 30 * DAY_MS] {
        let all = group.query(range_ms);
        let filtered = StatisticsQuery {
            endpoint: Some("/v1/orders/3/é".into()),
            backend: Some("http://b".into()),
            ..all.clone()
        };
        let of_node = StatisticsQuery {
            node: Some(id(1)),
            ..all.clone()
        };
        for query in [all, filtered, of_node] {
            let result = query_statistics(&group.state, &query);
            assert!(result.total.requests() > 0, "{query:?}");
            let rows = result.endpoints.iter().chain(&result.backends);
            results.extend(rows.map(|row| format!("{} {}", row.first, describe(&row.merged))));
            results.extend(result.steps.values().map(|step| describe(&step.merged)));
            results.extend(result.backend_steps.values().map(describe));
            results.extend(result.nodes.iter().map(|node| describe(&node.merged)));
            let series = result.endpoint_series.iter().chain(&result.backend_series);
            results.extend(series.flat_map(|row| row.steps.values().map(describe)));
        }
    }
    results
}

#[test]
fn closed_windows_give_the_same_results_in_much_less_space() {
    let mut open = TestCluster::at_level(12);
    let mut closed = TestCluster::bootstrapped();
    record_two_days(&mut open);
    record_two_days(&mut closed);
    assert_eq!(query_results(&closed), query_results(&open));
    let sizes = (closed.state.series_bytes(), open.state.series_bytes());
    assert!(5 * sizes.0 < 3 * sizes.1, "{sizes:?}");
    closed.assert_round_trip();
    open.assert_round_trip();
}

#[test]
fn the_history_of_an_earlier_level_is_compact_in_memory_before_its_migration() {
    let mut group = TestCluster::at_level(12);
    record_two_days(&mut group);
    let results = query_results(&group);
    group.state = ClusterState::from_records(group.state.records()).unwrap();
    for tier in [WindowTier::FleetMinute, WindowTier::FleetHour] {
        let mut windows = group.state.window_refs_from(tier, 0);
        assert!(windows.all(|(_, window)| is_compact(window.bytes())));
    }
    assert_eq!(query_results(&group), results);
}

#[test]
fn the_migration_gives_one_state_wherever_a_manager_restarts() {
    let history = || {
        let mut group = TestCluster::at_level(12);
        // Long names make the windows large.
        let mut endpoints = busy_endpoints(200, 2);
        for endpoint in &mut endpoints {
            endpoint.endpoint.push_str(&"x".repeat(900));
        }
        for _ in 0..40 {
            group.record(1, group.now, endpoints.clone());
            group.advance(MINUTE_MS);
        }
        group
    };
    let mut steady = history();
    let mut restarting = history();
    assert!(!steady.state.has_windows_to_close());
    let before = steady.run_query(DAY_MS).total.requests();
    for group in [&mut steady, &mut restarting] {
        group.apply(Command::RaiseFeatureLevel {
            level: 13,
            by: "admin".into(),
        });
    }
    let mut ticks = 0;
    while steady.state.has_windows_to_close() {
        // Storage returns the records in any order, and has only those that `apply` has marked as changed.
        let mut stored: std::collections::BTreeMap<_, _> = restarting.state.records().collect();
        for key in restarting.apply(Command::Tick).changed {
            match restarting.state.encode_record(&key) {
                Some(value) => stored.insert(key.to_bytes(), value),
                None => stored.remove(&key.to_bytes()),
            };
        }
        restarting.state = ClusterState::from_records(stored.into_iter().rev()).unwrap();
        steady.apply(Command::Tick);
        assert!(steady.state.records().eq(restarting.state.records()));
        assert_eq!(steady.state.series_bytes(), restarting.state.series_bytes());
        ticks += 1;
    }
    assert!(ticks > 1, "one tick must not close everything");
    assert_eq!(steady.run_query(DAY_MS).total.requests(), before);
}

#[test]
fn a_resent_batch_counts_each_request_once() {
    let mut group = TestCluster::bootstrapped();
    group.record(2, group.now, one_endpoint("/a", 1));
    group.advance(3 * HOUR_MS);
    let batch = |seqs: std::ops::RangeInclusive<u64>| {
        let samples = seqs.map(|seq| {
            let late = sample(START_MS + seq * 20_000, one_endpoint("/a", 10));
            CompactSample::from(&StatisticsSample { seq, ..late })
        });
        Command::RecordSamples {
            node_id: id(1),
            stream: SampleStreamId(Uuid::nil()),
            samples: samples.collect(),
        }
    };
    group.apply(batch(1..=5));
    group.apply(batch(3..=8));
    for range_ms in [DAY_MS, 30 * DAY_MS] {
        assert_eq!(group.run_query(range_ms).total.requests(), 81);
    }
    group.assert_round_trip();
}

#[test]
fn a_compact_sample_takes_less_than_a_fifth() {
    let sample = sample(START_MS, busy_endpoints(300, 10));
    let released = postcard::to_vec(&sample).unwrap().len();
    let compact = postcard::to_vec(&CompactSample::from(&sample))
        .unwrap()
        .len();
    assert!(5 * compact < released, "{compact} of {released}");
}

/// The compact form is stored and hashed, so another encoding needs another format byte.
#[test]
fn the_compact_form_keeps_its_bytes() {
    let endpoints = vec![
        endpoint("/ab", &[(200, 4)], &[5.0, 5.1, 5.2, 5.2]),
        endpoint("/ac", &[(404, 1)], &[9.0]),
    ];
    let window = PackedWindow::from_sample(&sample(0, endpoints));
    let encoded = compact(&window);
    let hex = hex::encode(&encoded);
    assert_eq!(
        hex,
        "0253904ee807808040050003000000002702c80104940301bce6010004a001021025002001032f616200034745541d01c8010494a0010001a00102250009016303001601940301a8460001da0101"
    );
    assert_eq!(expand(&encoded), window);
}

#[test]
fn current_samples_leave_a_folded_minute_to_the_ticks() {
    let mut group = TestCluster::at_level(14);
    for minute in 0..4 {
        for node in 1..=2 {
            let names = (0..550).map(|number| format!("/{number:02000}"));
            let endpoints = names.map(|name| endpoint(&name, &[(200, 1)], &[5.0]));
            group.record(node, START_MS + minute * MINUTE_MS, endpoints.collect());
        }
    }
    group.now += 10 * MINUTE_MS;
    group.apply(Command::Tick);
    assert!(group.state.has_windows_to_close());
    let count_compact = |group: &TestCluster| {
        let windows = group.state.window_refs_from(WindowTier::NodeDetail, 0);
        windows
            .filter(|(_, window)| is_compact(window.bytes()))
            .count()
    };
    let after_tick = count_compact(&group);
    group.record(1, group.now, one_endpoint("/now", 5));
    assert_eq!(count_compact(&group), after_tick);
}
