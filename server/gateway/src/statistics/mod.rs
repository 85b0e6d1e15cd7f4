//! Counters and latency sketches of requests and backend calls, until they are taken.

mod request_recorder;
mod series;
mod snapshot;
mod table;

#[cfg(test)]
mod tests;

pub use request_recorder::RequestRecorder;
pub(crate) use series::{BackendCallOutcome, BackendSeries, EndpointSeries};
pub use snapshot::{BackendStatistics, EndpointStatistics, StatisticsSnapshot, new_sketch};

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};

use crate::engine::RouteTable;
use table::SeriesTable;

/// Where requests are counted that no endpoint answers.
pub const NO_ROUTE: &str = "(no route)";
/// Where everything beyond [`MAX_SERIES`] is counted.
pub const OTHER: &str = "(other)";
/// Most series of endpoints and of backends that are told, each.
pub const MAX_SERIES: usize = 1_000;

const METHODS: [&str; 9] = [
    "GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS", "TRACE", "CONNECT",
];

/// What a gateway counts. Shared by everything that serves requests.
#[derive(Debug, Default)]
pub struct GatewayStatistics {
    endpoints: SeriesTable<EndpointStatistics>,
    backends: SeriesTable<BackendStatistics>,
    connections: AtomicU64,
    open_connections: AtomicU64,
    /// Connections already given out by [`Statistics::take_interval`]; its lock also makes takes follow one another.
    taken_connections: Mutex<u64>,
    /// Endpoints that earlier configurations had and this one has not.
    former_routes: RwLock<Option<RouteTable>>,
}

/// One open connection of a client.
#[derive(Debug)]
pub struct OpenConnectionGuard(Arc<GatewayStatistics>);

impl Drop for OpenConnectionGuard {
    fn drop(&mut self) {
        self.0.open_connections.fetch_sub(1, Ordering::Relaxed);
    }
}

impl GatewayStatistics {
    /// Empty statistics.
    pub fn new() -> Arc<Self> {
        Arc::new(Self::default())
    }

    /// Another configuration serves: requests for what only the one before had are counted under its endpoints.
    pub fn replace_routes(&self, old: &RouteTable, new: &RouteTable) {
        let mut former_routes = self
            .former_routes
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        *former_routes = old.removed_endpoints(new, former_routes.as_ref());
    }

    /// Where a request is counted that no endpoint answers: the endpoint that an earlier configuration had for it, or [`NO_ROUTE`].
    /// Never its path, of which clients make up as many as they like.
    pub fn unrouted_label(&self, method: &str, path: &str) -> String {
        let former_routes = self
            .former_routes
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        let endpoint = former_routes
            .as_ref()
            .and_then(|it| it.endpoint_of(method, path));
        endpoint.unwrap_or(NO_ROUTE).to_owned()
    }

    /// Begins to count a request that arrives now. `endpoint` is the configured pattern or [`NO_ROUTE`].
    pub fn begin_request(&self, endpoint: &str, method: &str) -> RequestRecorder {
        RequestRecorder::new(self.endpoint(endpoint, method), Instant::now())
    }

    /// Counts one answered request. `endpoint` is the configured pattern or [`NO_ROUTE`]; `bytes_sent` are those of the answer's body.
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

    /// Counts one call of a backend: `error` when it gave no usable answer, `timeout` when that was for lack of time.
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

    /// Counts one accepted client connection, open until the answer is dropped.
    pub fn record_connection(self: &Arc<Self>) -> OpenConnectionGuard {
        self.connections.fetch_add(1, Ordering::Relaxed);
        self.open_connections.fetch_add(1, Ordering::Relaxed);
        OpenConnectionGuard(self.clone())
    }

    /// What the next [`Statistics::take_interval`] would give.
    pub fn snapshot(&self) -> StatisticsSnapshot {
        let taken = self.lock_taken();
        let total = self.connections.load(Ordering::Relaxed);
        self.build_snapshot(self.endpoints.peek(), self.backends.peek(), total - *taken)
    }

    /// What came since the previous call (or the start), sorted by endpoint and by host; series without news are left out.
    /// For one caller: each take empties the interval.
    pub fn take_interval(&self) -> StatisticsSnapshot {
        let mut taken = self.lock_taken();
        let (endpoints, backends) = (self.endpoints.take(), self.backends.take());
        let total = self.connections.load(Ordering::Relaxed);
        let connections = total - std::mem::replace(&mut *taken, total);
        self.build_snapshot(endpoints, backends, connections)
    }

    fn lock_taken(&self) -> MutexGuard<'_, u64> {
        let taken = self.taken_connections.lock();
        taken.unwrap_or_else(PoisonError::into_inner)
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
        }
        .sorted()
    }

    /// The series of an endpoint; a route keeps it, so that a request needs no look-up.
    pub(crate) fn endpoint(&self, endpoint: &str, method: &str) -> Arc<EndpointSeries> {
        // Clients choose the method: only the known ones may become series.
        let method = METHODS
            .iter()
            .copied()
            .find(|known| *known == method)
            .unwrap_or(OTHER);
        self.endpoints.series(endpoint, method)
    }

    pub(crate) fn backend(&self, host: &str, url_pattern: &str) -> Arc<BackendSeries> {
        self.backends.series(host, url_pattern)
    }
}
