//! The snapshot types in which statistics are returned to callers.

use std::collections::BTreeMap;

use krakend_usage::{InputCounts, MediaType};
use sketches_ddsketch::{Config, DDSketch};

/// Creates an empty sketch of latencies in milliseconds, with a relative error of 1 % and at most 2,048 bins. All sketches must
/// use these parameters, or they could not be merged.
pub fn new_sketch() -> DDSketch {
    DDSketch::new(Config::defaults())
}

/// The statistics of requests and backend calls for one interval.
#[derive(Clone, Debug)]
pub struct StatisticsSnapshot {
    /// Sorted by endpoint and method.
    pub endpoints: Vec<EndpointStatistics>,
    /// Sorted by host and URL pattern.
    pub backends: Vec<BackendStatistics>,
    /// Client connections accepted.
    pub connections: u64,
    /// Client connections open at the end of the interval.
    pub open_connections: u64,
    /// Set only by [`super::GatewayStatistics::take_interval`].
    pub cors_inputs: InputCounts,
}

/// Requests to one endpoint.
#[derive(Clone)]
pub struct EndpointStatistics {
    /// The configured pattern, such as `/users/{id}`, or `(no route)` or `(other)`.
    pub endpoint: String,
    /// The HTTP method in upper case, or `(other)`.
    pub method: String,
    /// Request counts by status code. 499 means that the client disconnected before the response.
    pub status: BTreeMap<u16, u64>,
    /// The responses with status 200 that lack some backend's data, or have no data.
    pub incomplete: u64,
    /// The successful responses that may have a body, by the position of their media type.
    pub media_types: [u64; MediaType::ALL.len()],
    /// Those of them whose body has no content.
    pub empty: u64,
    /// The names in a sample of the successful requests.
    pub inputs: InputCounts,
    /// Set only by [`super::GatewayStatistics::take_interval`].
    pub masked: crate::monitoring::samples::MaskedRejections,
    /// The bytes of response bodies, as sent to clients.
    pub bytes_sent: u64,
    /// The time from the request's head to the end of the response, in milliseconds.
    pub latency: DDSketch,
}

/// The statistics of calls to one backend.
#[derive(Clone)]
pub struct BackendStatistics {
    /// Base URL, such as `http://10.0.0.1:8000`.
    pub host: String,
    /// The configured pattern.
    pub url_pattern: String,
    /// The total number of calls, including failed ones.
    pub calls: u64,
    /// Calls without a usable response or with a 5xx, including timeouts.
    pub errors: u64,
    /// The number of calls that timed out.
    pub timeouts: u64,
    /// The time until the response was read (for no-op, until its head arrived), in milliseconds.
    pub latency: DDSketch,
}

impl StatisticsSnapshot {
    pub(crate) fn sorted(mut self) -> Self {
        self.endpoints
            .sort_by(|a, b| (&a.endpoint, &a.method).cmp(&(&b.endpoint, &b.method)));
        self.backends
            .sort_by(|a, b| (&a.host, &a.url_pattern).cmp(&(&b.host, &b.url_pattern)));
        self
    }
}

impl EndpointStatistics {
    /// The total number of requests across all status codes.
    pub fn requests(&self) -> u64 {
        self.status.values().sum()
    }
}

// Implemented by hand, because `DDSketch` has no `Debug`.
impl std::fmt::Debug for EndpointStatistics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EndpointStatistics")
            .field("endpoint", &self.endpoint)
            .field("method", &self.method)
            .field("status", &self.status)
            .field("incomplete", &self.incomplete)
            .field("bytes_sent", &self.bytes_sent)
            .field("latency_count", &self.latency.count())
            .finish()
    }
}

impl std::fmt::Debug for BackendStatistics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackendStatistics")
            .field("host", &self.host)
            .field("url_pattern", &self.url_pattern)
            .field("calls", &self.calls)
            .field("errors", &self.errors)
            .field("timeouts", &self.timeouts)
            .field("latency_count", &self.latency.count())
            .finish()
    }
}
