//! Generates the synthetic samples that the simulated nodes report.

use krakend_domain::{BackendSample, EndpointSample, StatisticsSample};
use rand::rngs::StdRng;

use crate::args::StatisticsArguments;
use crate::traffic::latency;

/// The number of distinct samples that are generated. Nodes and minutes cycle through them.
const SAMPLE_VARIANTS: usize = 32;

pub fn endpoint_name(index: u32) -> String {
    format!("/v1/resource-{index:03}/{{id}}/items")
}

pub fn sample_variants(
    arguments: &StatisticsArguments,
    requests: u64,
    rng: &mut StdRng,
) -> Vec<StatisticsSample> {
    (0..SAMPLE_VARIANTS)
        .map(|_| StatisticsSample {
            seq: 0,
            start_ms: 0,
            end_ms: 0,
            endpoints: (0..arguments.endpoints)
                .map(|index| EndpointSample {
                    endpoint: endpoint_name(index),
                    method: "GET".into(),
                    status: vec![(200, requests - 2), (404, 1), (500, 1)],
                    latency: latency(2.0 + f64::from(index), requests, rng),
                })
                .collect(),
            backends: (0..arguments.endpoints)
                .map(|index| BackendSample {
                    host: "http://backend.example.org:8000".into(),
                    url_pattern: endpoint_name(index),
                    calls: requests,
                    errors: 1,
                    timeouts: 0,
                    latency: latency(1.5 + f64::from(index), requests, rng),
                })
                .collect(),
            connections: 40,
            memory_bytes: 90 << 20,
            cpu_ms: 9_000,
            restarts: 0,
        })
        .collect()
}
