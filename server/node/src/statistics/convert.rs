use std::collections::BTreeMap;

use krakend_domain::{BackendSample, EndpointSample, StatisticsSample};
use krakend_gateway::StatisticsSnapshot;

/// Moves an interval's counters into a sample.
pub fn fill(sample: &mut StatisticsSample, counted: StatisticsSnapshot) {
    sample.connections = counted.open_connections;
    sample.endpoints = (counted.endpoints.into_iter())
        .map(|endpoint| EndpointSample {
            endpoint: told(&endpoint.endpoint),
            method: endpoint.method,
            status: status(endpoint.status, endpoint.bytes_sent),
            latency: endpoint.latency.into(),
        })
        .collect();
    sample.backends = (counted.backends.into_iter())
        .map(|backend| BackendSample {
            host: told(&backend.host),
            url_pattern: told(&backend.url_pattern),
            calls: backend.calls,
            errors: backend.errors,
            timeouts: backend.timeouts,
            latency: backend.latency.into(),
        })
        .collect();
}

/// A name may have a secret of this node in it.
fn told(name: &str) -> String {
    krakend_log::redact(name).into_owned()
}

fn status(by_code: BTreeMap<u16, u64>, bytes_sent: u64) -> Vec<(u16, u64)> {
    let bytes = (bytes_sent > 0).then_some((EndpointSample::BYTES_SENT, bytes_sent));
    by_code.into_iter().chain(bytes).collect()
}
