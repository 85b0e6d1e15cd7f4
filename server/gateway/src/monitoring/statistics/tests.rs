//! Tests of collecting statistics, and of the limit on the number of series.

use super::table::MAX_IDLE_INTERVALS;
use super::*;

const MS: Duration = Duration::from_millis(1);

fn requests(interval: &StatisticsSnapshot) -> u64 {
    let rows = interval.endpoints.iter();
    rows.map(EndpointStatistics::requests).sum()
}

fn calls(interval: &StatisticsSnapshot, host: &str) -> u64 {
    let rows = interval.backends.iter().filter(|row| row.host == host);
    rows.map(|row| row.calls).sum()
}

#[test]
fn everything_is_taken_once() {
    let statistics = GatewayStatistics::new();
    let mut open = Vec::new();
    for round in 1..=5_u16 {
        for i in 0..round {
            statistics.record_request("/a/{id}", "GET", 200 + i, 3 * MS, 10);
            open.push(statistics.record_connection());
        }
        let (peeked, taken) = (statistics.snapshot(), statistics.take_interval());
        for interval in [peeked, taken] {
            let row = &interval.endpoints[0];
            let counted = (row.requests(), row.latency.count() as u64);
            assert_eq!(counted, (u64::from(round), u64::from(round)));
            assert_eq!(row.bytes_sent, 10 * u64::from(round));
            assert_eq!(interval.connections, u64::from(round));
            assert_eq!(interval.open_connections, open.len() as u64);
        }
    }
    open.clear();
    let rest = statistics.take_interval();
    assert!(rest.endpoints.is_empty());
    assert_eq!((rest.connections, rest.open_connections), (0, 0));
}

#[test]
fn a_timeout_counts_as_an_error_and_latencies_are_milliseconds() {
    let statistics = GatewayStatistics::new();
    statistics.record_backend("http://h", "/x", true, true, 100 * MS);
    statistics.record_backend("http://h", "/x", true, false, 100 * MS);
    statistics.record_backend("http://h", "/x", false, false, 100 * MS);
    let backend = &statistics.snapshot().backends[0];
    assert_eq!((backend.calls, backend.errors, backend.timeouts), (3, 2, 1));
    let median = backend.latency.quantile(0.5).unwrap().unwrap();
    assert!((99.0..=101.0).contains(&median), "{median}");
}

#[test]
fn series_are_bounded_and_nothing_is_lost_beyond_the_bound() {
    let statistics = GatewayStatistics::new();
    for i in 0..MAX_SERIES + 500 {
        statistics.record_request(&format!("/e{i}"), "GET", 200, MS, 0);
    }
    let total = statistics.snapshot();
    assert_eq!(total.endpoints.len(), MAX_SERIES + 1);
    assert_eq!(
        total
            .endpoints
            .iter()
            .map(EndpointStatistics::requests)
            .sum::<u64>(),
        MAX_SERIES as u64 + 500
    );
    let other = total
        .endpoints
        .iter()
        .find(|row| row.endpoint == OTHER)
        .unwrap();
    assert_eq!(other.requests(), 500);
}

#[test]
fn a_made_up_method_does_not_become_a_series() {
    let statistics = GatewayStatistics::new();
    for method in ["FOO", "BAR"] {
        statistics.record_request(NO_ROUTE, method, 404, MS, 0);
    }
    let total = statistics.snapshot();
    assert_eq!(total.endpoints.len(), 1);
    assert_eq!(total.endpoints[0].method, OTHER);
}

#[test]
fn backends_of_former_configurations_make_room_for_new_ones() {
    let statistics = GatewayStatistics::new();
    for publication in 0..30 {
        let host = |index| format!("http://10.0.{publication}.{index}");
        let serving: Vec<_> = (0..50)
            .map(|index| statistics.backend(&host(index), "/"))
            .collect();
        for _ in 0..=MAX_IDLE_INTERVALS {
            for series in &serving {
                series.record(BackendCallOutcome::Success, MS);
            }
            let interval = statistics.take_interval();
            assert!((0..50).all(|index| calls(&interval, &host(index)) == 1));
            assert_eq!(interval.backends.len(), 50);
        }
    }
}

#[test]
fn the_last_of_ten_thousand_backends_has_its_own_row_and_the_idle_ones_have_none() {
    let statistics = GatewayStatistics::new();
    let serving: Vec<_> = (0..10_000)
        .map(|index| statistics.backend(&format!("host{index}"), "/"))
        .collect();
    serving[9_999].record(BackendCallOutcome::Success, MS);
    let interval = statistics.take_interval();
    assert_eq!(interval.backends.len(), 1);
    assert_eq!(calls(&interval, "host9999"), 1);
}

#[test]
fn a_request_that_outlives_its_configuration_is_counted() {
    let statistics = GatewayStatistics::new();
    let in_flight = statistics.endpoint("/slow", "GET");
    for _ in 0..3 * MAX_IDLE_INTERVALS {
        assert!(statistics.take_interval().endpoints.is_empty());
    }
    in_flight.record(200, MS, 0);
    drop(in_flight);
    assert_eq!(statistics.take_interval().endpoints[0].endpoint, "/slow");
}

#[test]
fn nothing_is_lost_or_doubled_while_series_come_and_go() {
    const REQUESTS_PER_THREAD: u64 = 20_000;
    let statistics = GatewayStatistics::new();
    let count = |thread: u64| {
        for index in 0..REQUESTS_PER_THREAD {
            // Use more names than there are slots, and let each go idle after a few requests.
            let name = format!("/{thread}/{}", index / 10);
            statistics.record_request(&name, "GET", 200, MS, 0);
        }
    };
    let mut taken = 0;
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..3)
            .map(|index| scope.spawn(move || count(index)))
            .collect();
        while threads.iter().any(|thread| !thread.is_finished()) {
            taken += requests(&statistics.take_interval());
        }
    });
    taken += requests(&statistics.take_interval());
    assert_eq!(taken, 3 * REQUESTS_PER_THREAD);
}
