//! Counters and latency sketches for requests and backend calls, accumulated until they are collected.

mod request_recorder;
mod series;
mod snapshot;
mod table;

#[cfg(test)]
mod tests;

pub use request_recorder::RequestRecorder;
pub(crate) use series::{BackendCallOutcome, BackendSeries, EndpointSeries};
pub use snapshot::{BackendStatistics, EndpointStatistics, StatisticsSnapshot, new_sketch};

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use krakend_routing::Router;
use krakend_usage::InputCounts;

use crate::monitoring::samples::{RequestSampler, RequestTrace};
use parking_lot::{Mutex, RwLock};
use table::SeriesTable;

/// The endpoint label for requests that match no endpoint.
pub const NO_ROUTE: &str = "(no route)";
/// The label under which all series beyond [`MAX_SERIES`] are counted.
pub const OTHER: &str = "(other)";
/// The maximum number of series in memory, for endpoints and for backends separately. Labels come from configurations, so only a
/// fault reaches it. The limit of a sample is the node's.
pub const MAX_SERIES: usize = 100_000;

const METHODS: [&str; 9] = [
    "GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS", "TRACE", "CONNECT",
];

/// A gateway's request, backend and connection statistics. Shared by everything that serves requests.
#[derive(Debug, Default)]
pub struct GatewayStatistics {
    endpoints: SeriesTable<EndpointStatistics>,
    backends: SeriesTable<BackendStatistics>,
    connections: AtomicU64,
    open_connections: AtomicU64,
    /// The connection count already reported by [`GatewayStatistics::take_interval`]. The lock also serialises calls to that
    /// method.
    taken_connections: Mutex<u64>,
    /// The endpoints that earlier configurations had and the current one lacks.
    former_routes: RwLock<Option<Router>>,
    /// The endpoints that were removed from the fleet, perhaps before this gateway started.
    fleet_former_routes: RwLock<Option<Router>>,
    sampler: Arc<RequestSampler>,
    cors_inputs: Mutex<InputCounts>,
}

/// Counts a client connection as open until it is dropped.
#[derive(Debug)]
pub struct OpenConnectionGuard(Arc<GatewayStatistics>);

impl Drop for OpenConnectionGuard {
    fn drop(&mut self) {
        self.0.open_connections.fetch_sub(1, Ordering::Relaxed);
    }
}

impl GatewayStatistics {
    /// Creates empty statistics.
    pub fn new() -> Arc<Self> {
        Arc::new(Self::default())
    }

    /// The samples of failed and slow requests.
    pub fn sampler(&self) -> &Arc<RequestSampler> {
        &self.sampler
    }

    /// Records a configuration change, so that requests for removed endpoints are still counted under those endpoints.
    pub fn replace_routes(&self, old: &Router, new: &Router) {
        let mut former_routes = self.former_routes.write();
        *former_routes = old.removed_endpoints(new, former_routes.as_ref());
    }

    /// Sets the methods and paths of removed endpoints that this gateway may never have served.
    pub fn set_removed_endpoints(&self, endpoints: Vec<(String, String)>) {
        let table = Router::from_patterns(endpoints);
        *self.fleet_former_routes.write() = Some(table);
    }

    /// The label for a request that matches no endpoint: the endpoint that an earlier configuration had for it, or [`NO_ROUTE`].
    /// The path is never used, because clients could then create any number of series.
    pub fn unrouted_label(&self, method: &str, path: &str) -> String {
        let tables = [&self.former_routes, &self.fleet_former_routes];
        let endpoint = tables.into_iter().find_map(|table| {
            let table = table.read();
            Some(table.as_ref()?.endpoint_of(method, path)?.to_owned())
        });
        endpoint.unwrap_or_else(|| NO_ROUTE.to_owned())
    }

    /// Begins to count a request that arrives now. `endpoint` is the configured pattern or [`NO_ROUTE`].
    pub fn begin_request(
        &self,
        endpoint: &str,
        method: &str,
        trace: Option<Arc<RequestTrace>>,
    ) -> RequestRecorder {
        RequestRecorder::new(self.endpoint(endpoint, method), Instant::now(), trace)
    }

    /// Counts one completed request. `endpoint` is the configured pattern or [`NO_ROUTE`]; `bytes_sent` is the size of the
    /// response body.
    pub fn record_request(
        &self,
        endpoint: &str,
        method: &str,
        status: u16,
        latency: Duration,
        bytes_sent: u64,
    ) {
        let series = self.endpoint(endpoint, method);
        series.record(status, latency, bytes_sent);
    }

    /// Counts one backend call. `error` means that there was no usable response, and `timeout` that the call timed out.
    pub fn record_backend(
        &self,
        host: &str,
        url_pattern: &str,
        error: bool,
        timeout: bool,
        latency: Duration,
    ) {
        let outcome = match (error, timeout) {
            (_, true) => BackendCallOutcome::Timeout,
            (true, false) => BackendCallOutcome::Error,
            (false, false) => BackendCallOutcome::Success,
        };
        self.backend(host, url_pattern).record(outcome, latency);
    }

    pub(super) fn add_cors_inputs(&self, counts: InputCounts) {
        self.cors_inputs.lock().merge(counts);
    }

    /// Counts one accepted client connection, which counts as open until the returned guard is dropped.
    pub fn record_connection(self: &Arc<Self>) -> OpenConnectionGuard {
        self.connections.fetch_add(1, Ordering::Relaxed);
        self.open_connections.fetch_add(1, Ordering::Relaxed);
        OpenConnectionGuard(self.clone())
    }

    /// Returns the same data as [`GatewayStatistics::take_interval`], without resetting it.
    pub fn snapshot(&self) -> StatisticsSnapshot {
        let taken = self.taken_connections.lock();
        let total = self.connections.load(Ordering::Relaxed);
        self.build_snapshot(self.endpoints.peek(), self.backends.peek(), total - *taken)
    }

    /// Returns and resets the statistics since the previous call (or the start), sorted by endpoint and by host. Series without
    /// new data are omitted. Because of the reset, there should be only one caller.
    pub fn take_interval(&self) -> StatisticsSnapshot {
        let mut taken = self.taken_connections.lock();
        let mut endpoints = self.endpoints.take();
        let backends = self.backends.take();
        self.sampler().move_masked_rejections(&mut endpoints);
        let total = self.connections.load(Ordering::Relaxed);
        let connections = total - std::mem::replace(&mut *taken, total);
        StatisticsSnapshot {
            cors_inputs: std::mem::take(&mut self.cors_inputs.lock()),
            ..self.build_snapshot(endpoints, backends, connections)
        }
    }

    fn build_snapshot(
        &self,
        endpoints: Vec<EndpointStatistics>,
        backends: Vec<BackendStatistics>,
        connections: u64,
    ) -> StatisticsSnapshot {
        StatisticsSnapshot {
            endpoints,
            backends,
            connections,
            open_connections: self.open_connections.load(Ordering::Relaxed),
            cors_inputs: InputCounts::default(),
        }
        .sorted()
    }

    /// Returns the series of an endpoint. Routes cache it, so that requests need no lookup.
    pub(crate) fn endpoint(&self, endpoint: &str, method: &str) -> Arc<EndpointSeries> {
        self.endpoints.series(endpoint, method_label(method))
    }

    pub(crate) fn backend(&self, host: &str, url_pattern: &str) -> Arc<BackendSeries> {
        self.backends.series(host, url_pattern)
    }
}

/// Clients choose the method, so only the known ones may become labels.
pub(crate) fn method_label(method: &str) -> &'static str {
    METHODS
        .into_iter()
        .find(|known| *known == method)
        .unwrap_or(OTHER)
}
