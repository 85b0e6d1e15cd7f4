//! Cumulative traffic counters for the node's `/metrics`.

use std::sync::atomic::{AtomicU64, Ordering};

use krakend_domain::{LatencySketch, MergedSeries};
use krakend_gateway::StatisticsSnapshot;
use parking_lot::Mutex;

/// The gateway's counters since the node started, as of the newest sample.
#[derive(Debug, Default)]
pub struct TrafficTotals {
    /// Request counts, indexed by the first digit of the status code.
    requests: [AtomicU64; 6],
    connections: AtomicU64,
    open_connections: AtomicU64,
    backend_errors: AtomicU64,
    bytes_sent: AtomicU64,
    latency: Mutex<LatencySketch>,
}

impl TrafficTotals {
    pub fn add(&self, snapshot: &StatisticsSnapshot) {
        for endpoint in &snapshot.endpoints {
            for (status, count) in &endpoint.status {
                let class = usize::from(status / 100).min(5);
                self.requests[class].fetch_add(*count, Ordering::Relaxed);
            }
        }
        let mut latency = self.latency.lock();
        for endpoint in &snapshot.endpoints {
            latency.merge(&endpoint.latency.clone().into());
        }
        let bytes = snapshot.endpoints.iter().map(|it| it.bytes_sent).sum();
        self.bytes_sent.fetch_add(bytes, Ordering::Relaxed);
        let errors = snapshot.backends.iter().map(|backend| backend.errors).sum();
        self.backend_errors.fetch_add(errors, Ordering::Relaxed);
        self.connections
            .fetch_add(snapshot.connections, Ordering::Relaxed);
        self.open_connections
            .store(snapshot.open_connections, Ordering::Relaxed);
    }

    /// Returns the request count of each status class, such as `2xx`.
    pub fn requests(&self) -> impl Iterator<Item = (String, u64)> {
        let classes = self.requests.iter().enumerate().skip(1);
        classes.map(|(class, count)| (format!("{class}xx"), count.load(Ordering::Relaxed)))
    }

    /// Returns the latency distribution of all requests.
    pub fn latency(&self) -> MergedSeries {
        let latency = self.latency.lock();
        MergedSeries::from_latencies(&latency)
    }

    pub fn connections(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    pub fn open_connections(&self) -> u64 {
        self.open_connections.load(Ordering::Relaxed)
    }

    /// Returns the total size of the response bodies sent.
    pub fn bytes_sent(&self) -> u64 {
        self.bytes_sent.load(Ordering::Relaxed)
    }

    pub fn backend_errors(&self) -> u64 {
        self.backend_errors.load(Ordering::Relaxed)
    }
}
