//! Fits a sample into the size that managers accept, by summing its least busy series as `(other)`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use krakend_domain::{
    BackendSample, EndpointSample, LatencySketch, OTHER_SERIES, StatisticsSample,
};
use krakend_proto::{MAX_SAMPLE_BYTES, encode_served_sample};

/// Leaves room for `usage_bytes` after the sample. Returns how many series have lost their own row.
pub fn fit(sample: &mut StatisticsSample, usage_bytes: usize) -> usize {
    let count = |sample: &StatisticsSample| sample.endpoints.len() + sample.backends.len();
    let before = count(sample);
    while encode_served_sample(sample, 0).len() + usage_bytes > MAX_SAMPLE_BYTES
        && count(sample) > 2
    {
        // Both kinds get the same number of rows, so that many backends do not displace a few endpoints.
        let rows = sample.endpoints.len().max(sample.backends.len()) * 4 / 5;
        retain_busiest_endpoints(&mut sample.endpoints, rows.max(1));
        retain_busiest_backends(&mut sample.backends, rows.max(1));
    }
    before - count(sample)
}

fn retain_busiest_endpoints(endpoints: &mut Vec<EndpointSample>, rows: usize) {
    if endpoints.len() <= rows {
        return;
    }
    endpoints.sort_by_cached_key(|endpoint| {
        let requests: u64 = endpoint.statuses().map(|(_, count)| count).sum();
        (endpoint.endpoint == OTHER_SERIES, Reverse(requests))
    });
    let mut status = BTreeMap::<u16, u64>::new();
    let mut latency = LatencySketch::default();
    for endpoint in endpoints.drain(rows - 1..) {
        latency.merge(&endpoint.latency);
        for (code, count) in endpoint.status {
            *status.entry(code).or_default() += count;
        }
    }
    endpoints.push(EndpointSample {
        endpoint: OTHER_SERIES.into(),
        method: OTHER_SERIES.into(),
        status: status.into_iter().collect(),
        latency,
    });
}

fn retain_busiest_backends(backends: &mut Vec<BackendSample>, rows: usize) {
    if backends.len() <= rows {
        return;
    }
    backends.sort_by_key(|backend| (backend.host == OTHER_SERIES, Reverse(backend.calls)));
    let mut other = BackendSample {
        host: OTHER_SERIES.into(),
        url_pattern: OTHER_SERIES.into(),
        calls: 0,
        errors: 0,
        timeouts: 0,
        latency: LatencySketch::default(),
    };
    for backend in backends.drain(rows - 1..) {
        other.calls += backend.calls;
        other.errors += backend.errors;
        other.timeouts += backend.timeouts;
        other.latency.merge(&backend.latency);
    }
    backends.push(other);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Endpoint and backend number `n` have `n` requests.
    fn sample(series: u64) -> StatisticsSample {
        let mut latency = LatencySketch::default();
        latency.add(5.0);
        let endpoint = |number| EndpointSample {
            endpoint: format!("/v1/resource-{number}/{{id}}"),
            method: "GET".into(),
            status: vec![(200, number)],
            latency: latency.clone(),
        };
        let backend = |number| BackendSample {
            host: "http://service.example.org:8000".into(),
            url_pattern: format!("/resource-{number}/{{id}}"),
            calls: number,
            errors: 0,
            timeouts: 0,
            latency: latency.clone(),
        };
        StatisticsSample {
            seq: 1,
            start_ms: 0,
            end_ms: 10_000,
            endpoints: (1..=series).map(endpoint).collect(),
            backends: (1..=series).map(backend).collect(),
            connections: 0,
            memory_bytes: 0,
            cpu_ms: 0,
            restarts: 0,
        }
    }

    #[test]
    fn four_thousand_busy_endpoints_fit_with_their_backends() {
        assert_eq!(fit(&mut sample(4_000), 0), 0);
    }

    #[test]
    fn the_least_busy_are_summed_and_no_request_is_lost() {
        let mut sample = sample(10_000);
        let requests = sample.summary().requests;
        assert!(fit(&mut sample, MAX_SAMPLE_BYTES / 2) > 0);
        assert!(encode_served_sample(&sample, 0).len() <= MAX_SAMPLE_BYTES / 2);
        assert_eq!(sample.summary().requests, requests);
        assert_eq!(
            sample
                .backends
                .iter()
                .map(|backend| backend.calls)
                .sum::<u64>(),
            requests
        );
        let (other, named) = sample.endpoints.split_last().expect("rows");
        assert_eq!(other.endpoint, OTHER_SERIES);
        let least_busy = named.iter().map(|endpoint| endpoint.status[0].1).min();
        assert_eq!(least_busy, Some(10_001 - named.len() as u64));
    }
}
