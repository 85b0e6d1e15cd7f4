//! Converts a snapshot of the gateway's statistics into the sample format of the managers.

use krakend_domain::{
    BackendSample, CountedEndpoint, EndpointSample, InputReport, StatisticsSample,
};
use krakend_gateway::{EndpointStatistics, StatisticsSnapshot};
use krakend_usage::{CORS_METHOD, CORS_PATH, InputCounts, MediaType};

/// Moves an interval's counters into a sample.
pub fn fill(sample: &mut StatisticsSample, snapshot: StatisticsSnapshot) {
    sample.connections = snapshot.open_connections;
    sample.endpoints = (snapshot.endpoints.into_iter())
        .map(|endpoint| EndpointSample {
            endpoint: redact(&endpoint.endpoint),
            status: status_counts(&endpoint),
            method: endpoint.method,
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

/// Moves the counts of names out of a snapshot.
pub fn take_inputs(snapshot: &mut StatisticsSnapshot) -> Vec<InputReport> {
    let mut reports = Vec::new();
    let mut take = |method: &str, path: &str, counts: &mut InputCounts| {
        if counts.requests == 0 {
            return;
        }
        let mut counts = std::mem::take(counts);
        counts
            .names
            .retain(|name, _| redact(&name.text) == name.text);
        let endpoint = CountedEndpoint {
            method: method.into(),
            path: redact(path),
        };
        reports.push(InputReport { endpoint, counts });
    };
    take(CORS_METHOD, CORS_PATH, &mut snapshot.cors_inputs);
    for endpoint in &mut snapshot.endpoints {
        take(&endpoint.method, &endpoint.endpoint, &mut endpoint.inputs);
    }
    reports
}

/// Redacts an endpoint or backend name, which may contain one of this node's secrets.
fn redact(name: &str) -> String {
    krakend_log::redact(name).into_owned()
}

fn status_counts(endpoint: &EndpointStatistics) -> Vec<(u16, u64)> {
    let pseudo_codes = [
        (EndpointSample::BYTES_SENT, endpoint.bytes_sent),
        (EndpointSample::INCOMPLETE, endpoint.incomplete),
        (EndpointSample::LIMITED_AS_503, endpoint.masked.limited),
        (
            EndpointSample::BACKEND_4XX_AS_500,
            endpoint.masked.by_backend,
        ),
        (EndpointSample::EMPTY, endpoint.empty),
    ];
    let media_types = MediaType::ALL.map(EndpointSample::media_type_code);
    let media_types = media_types.into_iter().zip(endpoint.media_types);
    let statuses = endpoint.status.iter().map(|(code, count)| (*code, *count));
    let pseudo_codes = pseudo_codes
        .into_iter()
        .chain(media_types)
        .filter(|(_, count)| *count > 0);
    statuses.chain(pseudo_codes).collect()
}
