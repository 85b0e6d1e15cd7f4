use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{EncodedSketch, FleetName, LatencySketch, Millis, NodeId};

/// Length of a window.
pub const WINDOW_MS: u64 = 60_000;
const MAX_SERIES_PER_WINDOW: usize = 2_000;

/// One run of the node program: sequences count from 1 within it, so a node that lost its memory doubles nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SampleStreamId(pub Uuid);

/// What a node counted between two instants of its clock, never across a window's edge.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StatisticsSample {
    /// From 1, without holes, within its stream.
    pub seq: u64,
    pub start_ms: Millis,
    pub end_ms: Millis,
    pub endpoints: Vec<EndpointSample>,
    pub backends: Vec<BackendSample>,
    /// Open at the end.
    pub connections: u64,
    pub memory_bytes: u64,
    /// CPU time spent in the interval by node and gateway.
    pub cpu_ms: u64,
    /// Gateway restarts in the interval that nobody ordered.
    pub restarts: u32,
}

/// Requests of one endpoint and method.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EndpointSample {
    pub endpoint: String,
    pub method: String,
    /// Requests by status code, and bytes beside them, see [`EndpointSample::BYTES_SENT`].
    pub status: Vec<(u16, u64)>,
    pub latency: LatencySketch,
}

impl EndpointSample {
    /// Counts bytes of answers' bodies where a status code stands: no answer has such a status.
    pub const BYTES_SENT: u16 = 1_000;

    /// Requests by status code, without what stands beside them.
    pub fn statuses(&self) -> impl Iterator<Item = (u16, u64)> + '_ {
        let all = self.status.iter().copied();
        all.filter(|(code, _)| *code < Self::BYTES_SENT)
    }
}

/// Calls to one backend.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackendSample {
    pub host: String,
    pub url_pattern: String,
    pub calls: u64,
    pub errors: u64,
    pub timeouts: u64,
    pub latency: LatencySketch,
}

/// Key of a node's window.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct WindowKey {
    pub fleet: FleetName,
    /// A multiple of [`WINDOW_MS`].
    pub start_ms: Millis,
    pub node_id: NodeId,
}

/// What one node did in one window, as groups that form store it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LegacyNodeWindow {
    /// By endpoint and method.
    pub endpoints: BTreeMap<(String, String), EndpointTotals>,
    /// By host and URL pattern.
    pub backends: BTreeMap<(String, String), BackendTotals>,
    /// Time that samples cover.
    pub covered_ms: u64,
    pub restarts: u32,
}

/// Sums of one endpoint.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EndpointTotals {
    pub status: BTreeMap<u16, u64>,
    pub latency: LatencySketch,
}

/// Sums of one backend.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BackendTotals {
    pub calls: u64,
    pub errors: u64,
    pub timeouts: u64,
    pub latency: LatencySketch,
}

/// The newest samples of a node in short, for live figures.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SampleSummary {
    pub start_ms: Millis,
    pub end_ms: Millis,
    pub requests: u64,
    /// Answers of 500 and above.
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

    /// The sample in short.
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
    /// Adds a sample. Series beyond the bound are summed as `(other)`, so that the totals stay true.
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
