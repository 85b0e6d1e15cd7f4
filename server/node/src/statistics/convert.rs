//! Converts a snapshot of the gateway's statistics into the sample format of the managers.

use std::collections::BTreeMap;

use krakend_domain::{BackendSample, EndpointSample, StatisticsSample};
use krakend_gateway::StatisticsSnapshot;

/// Moves an interval's counters into a sample.
pub fn fill(sample: &mut StatisticsSample, snapshot: StatisticsSnapshot) {
    sample.connections = snapshot.open_connections;
    sample.endpoints = (snapshot.endpoints.into_iter())
        .map(|endpoint| EndpointSample {
            endpoint: redact(&endpoint.endpoint),
            method: endpoint.method,
            status: status_counts(endpoint.status, endpoint.bytes_sent),
            latency: endpoint.latency.into(),
        })
        .collect();
    sample.backends = (snapshot.backends.into_iter())
        .map(|backend| BackendSample {
            host: redact(&backend.host),
            url_pattern: redact(&backend.url_pattern),
            calls: backend.calls,
            errors: backend.errors,
            timeouts: backend.timeouts,
            latency: backend.latency.into(),
        })
        .collect();
}

/// Redacts an endpoint or backend name, which may contain one of this node's secrets.
fn redact(name: &str) -> String {
    krakend_log::redact(name).into_owned()
}

fn status_counts(by_code: BTreeMap<u16, u64>, bytes_sent: u64) -> Vec<(u16, u64)> {
    let bytes = (bytes_sent > 0).then_some((EndpointSample::BYTES_SENT, bytes_sent));
    by_code.into_iter().chain(bytes).collect()
}
