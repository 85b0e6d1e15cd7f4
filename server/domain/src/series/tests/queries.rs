//! Tests of statistics queries.

use super::*;

#[test]
fn percentiles_come_from_merged_sketches_and_are_within_one_percent() {
    let mut group = TestCluster::bootstrapped();
    // One node is fast with few requests, the other slow with many: an average of percentiles would be far off.
    let fast: Vec<f64> = (1..=100).map(f64::from).collect();
    let slow: Vec<f64> = (1..=900).map(|index| 1_000.0 + f64::from(index)).collect();
    group.record(1, group.now, vec![endpoint("/a", &[(200, 100)], &fast)]);
    group.record(2, group.now, vec![endpoint("/a", &[(200, 900)], &slow)]);
    let mut all: Vec<f64> = fast.into_iter().chain(slow).collect();
    all.sort_by(f64::total_cmp);
    let result = group.run_query(HOUR_MS);
    for q in [0.05, 0.5, 0.9, 0.99, 0.999] {
        let exact = all[(q * 999.0) as usize];
        for merged in [&result.total, &result.endpoints[0].merged] {
            let actual = merged.quantile(q).expect("measured");
            assert!(
                (actual - exact).abs() <= exact * 0.011,
                "{q}: {actual} {exact}"
            );
        }
    }
    let counts = result
        .total
        .cumulative(&[0.5, 100.0, 1_000.0, 1_500.0, 5_000.0]);
    assert_eq!(counts[0], 0);
    assert!(counts[1].abs_diff(100) <= 3, "{counts:?}");
    assert_eq!(counts[2], 100);
    assert!(counts[3].abs_diff(600) <= 30, "{counts:?}");
    assert_eq!(counts[4], 1_000);
}

#[test]
fn filters_order_and_top_choose_rows_and_the_rest_is_summed() {
    let mut group = TestCluster::bootstrapped();
    let rows = vec![
        endpoint("/a", &[(200, 50), (404, 3)], &[1.0]),
        endpoint("/b", &[(200, 5), (500, 9)], &[900.0]),
        endpoint(
            "/c",
            &[(200, 20), (EndpointSample::BYTES_SENT, 9_000)],
            &[2.0],
        ),
    ];
    group.record(1, group.now, rows);
    let names = |result: &StatisticsResult| -> Vec<String> {
        result
            .endpoints
            .iter()
            .map(|row| row.first.clone())
            .collect()
    };
    let mut query = group.query(HOUR_MS);
    query.top = Some(2);
    assert_eq!(
        names(&query_statistics(&group.state, &query)),
        ["/a", "/c", "(other)"]
    );
    query.top = Some(1);
    for (order, first) in [
        (RowSortOrder::Errors, "/b"),
        (RowSortOrder::P99, "/b"),
        (RowSortOrder::Bytes, "/c"),
        (RowSortOrder::Requests, "/a"),
    ] {
        query.order = order;
        let result = query_statistics(&group.state, &query);
        assert_eq!(names(&result), [first, "(other)"]);
        let all: u64 = result
            .endpoints
            .iter()
            .map(|row| row.merged.requests())
            .sum();
        assert_eq!(all, 87, "nothing is lost in (other)");
        assert_eq!(result.endpoint_series[0].first, first);
    }
    let result = query_statistics(&group.state, &query);
    let errors: Vec<_> = result
        .top_errors
        .iter()
        .map(|it| (it.status, it.requests))
        .collect();
    assert_eq!(errors, [(500, 9), (404, 3)]);
    query.endpoint = Some("/b".into());
    assert_eq!(query_statistics(&group.state, &query).total.requests(), 14);
    query.method = Some("POST".into());
    assert_eq!(query_statistics(&group.state, &query).total.requests(), 0);
    query.backend = Some("http://elsewhere".into());
    assert!(query_statistics(&group.state, &query).backends.is_empty());
}

#[test]
fn a_backends_calls_errors_timeouts_and_latency_are_reported_over_time() {
    let mut group = TestCluster::bootstrapped();
    let elsewhere = BackendSample {
        host: "http://c".into(),
        ..backend(100, 0)
    };
    for minute in 0..3 {
        let sample = StatisticsSample {
            backends: vec![backend(10 + minute, minute), elsewhere.clone()],
            ..sample(group.now, one_endpoint("/a", 1))
        };
        group.send(1, sample);
        group.advance(MINUTE_MS);
    }
    let backend_steps = |query: &StatisticsQuery| -> Vec<[u64; 3]> {
        let result = query_statistics(&group.state, query);
        let steps = result.backend_steps.values();
        let counters = [
            PackedSeries::CALLS,
            PackedSeries::ERRORS,
            PackedSeries::TIMEOUTS,
        ];
        steps
            .inspect(|step| {
                assert!(
                    step.quantile(0.5)
                        .is_some_and(|ms| (3.9..4.1).contains(&ms))
                )
            })
            .map(|step| counters.map(|it| step.counter(it)))
            .collect()
    };
    let mut query = group.query(HOUR_MS);
    assert!(
        backend_steps(&query).is_empty(),
        "only who asks for a backend pays"
    );
    for filter in ["http://b", "http://b/x"] {
        query.backend = Some(filter.into());
        assert_eq!(backend_steps(&query), [[10, 0, 0], [11, 1, 1], [12, 2, 2]]);
    }
    query.node = Some(id(1));
    assert_eq!(backend_steps(&query).len(), 3);
    query.backend = Some("/x".into());
    query.step_ms = HOUR_MS;
    assert_eq!(
        backend_steps(&query),
        [[333, 3, 3]],
        "the pattern is of both hosts"
    );
}

#[test]
fn bytes_add_up_and_are_no_requests() {
    let mut group = TestCluster::bootstrapped();
    let sent = EndpointSample::BYTES_SENT;
    group.record(
        1,
        group.now,
        vec![
            endpoint("/a", &[(200, 5), (sent, 700)], &[1.0]),
            endpoint("/b", &[(404, 2), (sent, 30)], &[1.0]),
        ],
    );
    group.record(
        2,
        group.now,
        vec![endpoint("/a", &[(200, 1), (sent, 100)], &[1.0])],
    );
    let result = group.run_query(HOUR_MS);
    assert_eq!(result.total.requests(), 8);
    assert_eq!(result.total.bytes_sent(), 830);
    let endpoint_a = &result.endpoints[0].merged;
    assert_eq!((endpoint_a.requests(), endpoint_a.bytes_sent()), (6, 800));
    assert_eq!(result.nodes[0].merged.bytes_sent(), 730);
    let errors: Vec<_> = result.top_errors.iter().map(|it| it.status).collect();
    assert_eq!(errors, [404]);
    let recent = group.state.recent_samples(id(1)).into_iter().flatten();
    assert_eq!(recent.map(|it| it.requests).sum::<u64>(), 7);
}

#[test]
fn a_node_query_returns_an_hour_of_endpoints_older_totals_and_resource_usage() {
    let mut group = TestCluster::bootstrapped();
    group.record(1, group.now, one_endpoint("/old", 7));
    group.advance(3 * HOUR_MS);
    group.record(1, group.now, one_endpoint("/new", 1));
    group.record(2, group.now, one_endpoint("/other-node", 1));
    let mut query = group.query(4 * HOUR_MS);
    query.node = Some(id(1));
    let result = query_statistics(&group.state, &query);
    assert_eq!(result.total.requests(), 8);
    assert_eq!(result.endpoints.len(), 1);
    assert_eq!(result.endpoints[0].first, "/new");
    assert!(
        result
            .detail_from_ms
            .is_some_and(|from| from >= group.now - HOUR_MS - MINUTE_MS)
    );
    let (_, usage) = result.process.last().expect("a step");
    assert_eq!(
        (usage.cpu_percent, usage.memory_bytes, usage.connections),
        (10.0, 1 << 20, 5)
    );
}

#[test]
fn series_beyond_the_limit_are_summed_as_other() {
    let rows = |from: u32, to: u32| -> PackedWindow {
        let mut samples = Vec::new();
        for index in from..to {
            samples.push(endpoint(&format!("/{index}"), &[(200, 1)], &[1.0]));
        }
        PackedWindow::from_sample(&StatisticsSample {
            seq: 1,
            start_ms: 0,
            end_ms: 1,
            endpoints: samples,
            backends: vec![],
            connections: 0,
            memory_bytes: 0,
            cpu_ms: 0,
            restarts: 0,
        })
    };
    let merged = rows(0, 15_000)
        .merge(&rows(10_000, 26_000))
        .merge(&rows(20_000, 30_000));
    let endpoints: Vec<_> = merged
        .series()
        .filter(|it| it.kind == SeriesKind::Endpoint)
        .collect();
    assert_eq!(endpoints.len(), 20_000);
    let mut sum = MergedSeries::default();
    for series in &endpoints {
        sum.add(series);
    }
    assert_eq!((sum.requests(), sum.latency_count()), (41_000, 41_000));
    assert!(endpoints.iter().any(|it| it.first == OTHER_SERIES));
    assert_eq!(
        merged
            .merge(&rows(0, 3_000))
            .find(SeriesKind::Total, "", "")
            .map(|series| {
                let mut total = MergedSeries::default();
                total.add(&series);
                total.requests()
            }),
        Some(44_000)
    );
}

#[test]
fn invalid_ranges_and_steps_are_rejected_with_a_specific_error() {
    let now = START_MS + 40 * 24 * HOUR_MS;
    let day = 24 * HOUR_MS;
    let plan = |from, to, step| plan_step((from, to), step, now);
    assert_eq!(plan(now, now, None), Err(QueryError::Empty));
    assert_eq!(plan(now - 32 * day, now, None), Err(QueryError::TooLong));
    let longest = plan(now - 31 * day, now + MINUTE_MS, None);
    assert_eq!(longest.expect("with the open minute").2, HOUR_MS);
    assert_eq!(
        plan(now - 2 * day, now, Some(MINUTE_MS)),
        Err(QueryError::Step(HOUR_MS))
    );
    assert_eq!(
        plan(now - HOUR_MS, now, Some(90_000)),
        Err(QueryError::Step(MINUTE_MS))
    );
    assert_eq!(plan(now - day, now, None).expect("planned").2, MINUTE_MS);
    assert_eq!(plan(now - 30 * day, now, None).expect("planned").2, HOUR_MS);
}

#[test]
fn a_nodes_time_buckets_distinguish_missing_samples_from_zero_requests() {
    let mut group = TestCluster::bootstrapped();
    group.record(1, group.now, one_endpoint("/a", 50));
    group.advance(30 * MINUTE_MS);
    group.record(1, group.now, one_endpoint("/a", 20));
    for (range_ms, bucket_count, counted) in [(HOUR_MS, 30, [14, 29]), (24 * HOUR_MS, 25, [23, 24])]
    {
        let result = group.run_query(range_ms);
        let buckets = &result.nodes[0].buckets;
        assert_eq!(buckets.len(), bucket_count);
        let known = buckets
            .iter()
            .enumerate()
            .filter(|(_, bucket)| bucket.1 > 0);
        let expected = [(counted[0], &(50, 10_000)), (counted[1], &(20, 10_000))];
        assert_eq!(known.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_long_range_counts_no_request_after_its_end() {
    let mut group = TestCluster::bootstrapped();
    for (wait_ms, requests) in [(0, 1), (70 * MINUTE_MS, 10), (30 * MINUTE_MS, 100)] {
        group.advance(wait_ms);
        group.record(1, group.now, one_endpoint("/a", requests));
    }
    let counted = |group: &TestCluster| {
        let range = (START_MS - 48 * HOUR_MS, START_MS + 90 * MINUTE_MS);
        let mut query = group.query(HOUR_MS);
        (query.from_ms, query.to_ms, query.step_ms) =
            plan_step(range, None, group.now).expect("planned");
        query.fit_to_retention(&group.state, false).expect("stored");
        let requests = query_statistics(&group.state, &query).total.requests();
        (requests, (query.to_ms - START_MS) / MINUTE_MS)
    };
    group.advance(2 * HOUR_MS);
    assert_eq!(counted(&group), (11, 90), "the last hour has its minutes");
    group.advance(24 * HOUR_MS);
    assert_eq!(counted(&group), (1, 60));
}
