//! The statistics samples that nodes report, and the legacy per-node windows that aggregate them.

use std::collections::BTreeMap;

use krakend_usage::MediaType;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{EncodedSketch, FleetName, LatencySketch, Millis, NodeId};

/// The length of a one-minute statistics window.
pub const WINDOW_MS: u64 = 60_000;
const MAX_SERIES_PER_WINDOW: usize = 2_000;

/// Identifies one run of the node process. Sequence numbers start at 1 in each stream, so samples are still counted exactly once
/// after a node loses its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SampleStreamId(pub Uuid);

/// The statistics that a node collected over one interval of its own clock. A sample never spans a window boundary.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StatisticsSample {
    /// The sequence number within the stream. It starts at 1 and has no gaps.
    pub seq: u64,
    pub start_ms: Millis,
    pub end_ms: Millis,
    pub endpoints: Vec<EndpointSample>,
    pub backends: Vec<BackendSample>,
    /// The number of connections open at the end of the interval.
    pub connections: u64,
    pub memory_bytes: u64,
    /// The CPU time that the node process and its gateway used in the interval.
    pub cpu_ms: u64,
    /// The number of unplanned gateway restarts in the interval.
    pub restarts: u32,
}

/// Request statistics for one endpoint and method.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EndpointSample {
    pub endpoint: String,
    pub method: String,
    /// Request counts by status code. Also carries the pseudo codes from [`EndpointSample::BYTES_SENT`] on.
    pub status: Vec<(u16, u64)>,
    pub latency: LatencySketch,
}

impl EndpointSample {
    /// A pseudo status code whose count is the number of response body bytes. No real response has this status.
    pub const BYTES_SENT: u16 = 1_000;

    /// A pseudo status code whose count is the number of 200 responses that lack some backend's data. They count under 200 too.
    /// Older nodes do not report it, and older managers store it without reading it.
    pub const INCOMPLETE: u16 = 1_001;

    /// A pseudo status code for the 503 responses of an exhausted rate limit. They count under 503 too.
    pub const LIMITED_AS_503: u16 = 1_002;

    /// A pseudo status code for the 500 responses that replace a backend's 4xx. They count under 500 too.
    pub const BACKEND_4XX_AS_500: u16 = 1_003;

    /// A pseudo status code for the successful responses without content. They count under their media type too.
    pub const EMPTY: u16 = 1_004;

    /// The pseudo status code for the successful responses of this media type. Older nodes report none of them.
    pub fn media_type_code(media_type: MediaType) -> u16 {
        1_010 + media_type as u16
    }

    /// Request counts by status code, excluding pseudo codes such as [`Self::BYTES_SENT`].
    pub fn statuses(&self) -> impl Iterator<Item = (u16, u64)> + '_ {
        let all = self.status.iter().copied();
        all.filter(|(code, _)| *code < Self::BYTES_SENT)
    }
}

/// Call statistics for one backend.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackendSample {
    pub host: String,
    pub url_pattern: String,
    pub calls: u64,
    pub errors: u64,
    pub timeouts: u64,
    pub latency: LatencySketch,
}

/// Identifies a legacy statistics window by fleet, start time and node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WindowKey {
    pub fleet: FleetName,
    /// The window's start time, a multiple of [`WINDOW_MS`].
    pub start_ms: Millis,
    pub node_id: NodeId,
}

/// One node's statistics for one minute, in the format used below the first release's feature level.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LegacyNodeWindow {
    /// Totals by endpoint and method.
    pub endpoints: BTreeMap<(String, String), EndpointTotals>,
    /// Totals by backend host and URL pattern.
    pub backends: BTreeMap<(String, String), BackendTotals>,
    /// The total duration of the samples in this window.
    pub covered_ms: u64,
    pub restarts: u32,
}

/// The aggregated statistics of one endpoint in a window.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EndpointTotals {
    pub status: BTreeMap<u16, u64>,
    pub latency: LatencySketch,
}

/// The aggregated statistics of one backend in a window.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BackendTotals {
    pub calls: u64,
    pub errors: u64,
    pub timeouts: u64,
    pub latency: LatencySketch,
}

/// The totals of one of a node's recent samples, for live statistics.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SampleSummary {
    pub start_ms: Millis,
    pub end_ms: Millis,
    pub requests: u64,
    /// The number of responses with status 500 or above.
    pub errors: u64,
    pub latency: EncodedSketch,
    pub memory_bytes: u64,
    pub cpu_ms: u64,
    pub connections: u64,
}

impl StatisticsSample {
    /// Start of the window that the sample belongs to.
    pub fn window_start_ms(&self) -> Millis {
        self.start_ms - self.start_ms % WINDOW_MS
    }

    /// Sums the sample over all its endpoints.
    pub fn summary(&self) -> SampleSummary {
        let mut latency = LatencySketch::default();
        let (mut requests, mut errors) = (0, 0);
        for endpoint in &self.endpoints {
            latency.merge(&endpoint.latency);
            for (code, count) in endpoint.statuses() {
                requests += count;
                if code >= 500 {
                    errors += count;
                }
            }
        }
        SampleSummary {
            start_ms: self.start_ms,
            end_ms: self.end_ms,
            requests,
            errors,
            latency: latency.into(),
            memory_bytes: self.memory_bytes,
            cpu_ms: self.cpu_ms,
            connections: self.connections,
        }
    }
}

impl LegacyNodeWindow {
    /// Adds a sample. Series beyond the limit are merged into `(other)`, so that the totals stay correct.
    pub fn add(&mut self, sample: &StatisticsSample) {
        for endpoint in &sample.endpoints {
            let key = (endpoint.endpoint.clone(), endpoint.method.clone());
            let totals = entry_or_other(&mut self.endpoints, key);
            for (code, count) in &endpoint.status {
                *totals.status.entry(*code).or_default() += count;
            }
            totals.latency.merge(&endpoint.latency);
        }
        for backend in &sample.backends {
            let key = (backend.host.clone(), backend.url_pattern.clone());
            let totals = entry_or_other(&mut self.backends, key);
            totals.calls += backend.calls;
            totals.errors += backend.errors;
            totals.timeouts += backend.timeouts;
            totals.latency.merge(&backend.latency);
        }
        self.covered_ms += sample.end_ms.saturating_sub(sample.start_ms);
        self.restarts += sample.restarts;
    }
}

fn entry_or_other<V: Default>(
    map: &mut BTreeMap<(String, String), V>,
    key: (String, String),
) -> &mut V {
    let key = if map.len() < MAX_SERIES_PER_WINDOW || map.contains_key(&key) {
        key
    } else {
        ("(other)".into(), String::new())
    };
    map.entry(key).or_default()
}
