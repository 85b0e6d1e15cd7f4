//! A KrakenD that serves, with all the front door needs to use it.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{Either, Empty};
use krakend_gateway::{
    ClientIpRules, ConnectionPool, HttpExchangeError, IncomingBody, ResponseBody, RouteTable,
};
use tokio::sync::Notify;

use super::gateway_process::GatewayProcess;
use super::listeners::ExtraListener;
use super::scrape::MetricsScraper;

/// Bodies the front door sends on: the client's own, or none.
pub(crate) type UpstreamBody = Either<IncomingBody, Empty<Bytes>>;

/// An answer to the node's own questions must come at once.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection waits so long for its next request.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// One serving KrakenD.
pub(crate) struct KrakendInstance {
    pub(crate) process: GatewayProcess,
    /// What it was started from.
    pub(crate) file: PathBuf,
    pub(crate) port: u16,
    /// All its other ports, in the order in which its file was written with them.
    pub(crate) ports: Vec<u16>,
    pub(crate) digest: [u8; 32],
    /// The KrakenD release that this process runs.
    pub(crate) version: String,
    /// The content of `file` as it was written.
    pub(crate) rendered: Vec<u8>,
    pub(crate) routes: Option<RouteTable>,
    pub(crate) client_ip_rules: ClientIpRules,
    /// Whether it must hear that requests came over TLS, which the front door ends.
    pub(crate) needs_forwarded_proto: bool,
    pub(crate) health_path: Option<String>,
    pub(crate) expects_health_200: bool,
    pub(super) counters: Option<MetricsScraper>,
    /// What else the configuration opens, and the ports where this gateway has it.
    pub(crate) listeners: Vec<(ExtraListener, u16)>,
    connections: ConnectionPool<UpstreamBody>,
    in_flight: AtomicUsize,
    /// Set by every response, and cleared by [`Live::is_responsive`].
    has_responded: AtomicBool,
    idle: Notify,
    /// Set before it is stopped on purpose: its end is then no accident.
    retired: AtomicBool,
}

/// What [`Live`] is made of beside its own parts.
pub(crate) struct KrakendInstanceParts {
    pub(crate) process: GatewayProcess,
    pub(crate) file: PathBuf,
    pub(crate) port: u16,
    /// All its other ports, in the order in which its file was written with them.
    pub(crate) ports: Vec<u16>,
    pub(crate) digest: [u8; 32],
    /// The KrakenD release that this process runs.
    pub(crate) version: String,
    /// The content of `file` as it was written.
    pub(crate) rendered: Vec<u8>,
    pub(crate) routes: Option<RouteTable>,
    pub(crate) client_ip_rules: ClientIpRules,
    pub(crate) needs_forwarded_proto: bool,
    pub(crate) health_path: Option<String>,
    pub(crate) expects_health_200: bool,
    pub(super) counters: Option<MetricsScraper>,
    /// What else the configuration opens, and the ports where this gateway has it.
    pub(crate) listeners: Vec<(ExtraListener, u16)>,
}

impl KrakendInstance {
    pub(crate) fn new(parts: KrakendInstanceParts) -> Self {
        Self {
            process: parts.process,
            file: parts.file,
            port: parts.port,
            ports: parts.ports,
            digest: parts.digest,
            version: parts.version,
            rendered: parts.rendered,
            routes: parts.routes,
            client_ip_rules: parts.client_ip_rules,
            needs_forwarded_proto: parts.needs_forwarded_proto,
            health_path: parts.health_path,
            expects_health_200: parts.expects_health_200,
            counters: parts.counters,
            listeners: parts.listeners,
            connections: ConnectionPool::local(CONNECT_TIMEOUT, POOL_IDLE_TIMEOUT),
            in_flight: AtomicUsize::new(0),
            has_responded: AtomicBool::new(false),
            idle: Notify::new(),
            retired: AtomicBool::new(false),
        }
    }

    pub(crate) async fn send(
        &self,
        request: Request<UpstreamBody>,
    ) -> Result<Response<ResponseBody<UpstreamBody>>, HttpExchangeError> {
        let response = self.connections.request(request).await?;
        // Reading first keeps the cache line shared between cores.
        if !self.has_responded.load(Ordering::Relaxed) {
            self.has_responded.store(true, Ordering::Relaxed);
        }
        Ok(response)
    }

    /// Whether it has responded to anything since the last call, or responds to a health check now, with any status.
    pub(super) async fn is_responsive(&self) -> bool {
        if self.has_responded.swap(false, Ordering::Relaxed) {
            return true;
        }
        self.get_health().await.is_some()
    }

    /// Counts a request in; the guard counts it out.
    pub(crate) fn begin_request(self: Arc<Self>) -> InFlightGuard {
        self.in_flight.fetch_add(1, Ordering::SeqCst);
        InFlightGuard(self)
    }

    /// Waits until no request is in flight.
    pub(crate) async fn wait_until_drained(&self) {
        loop {
            let idle = self.idle.notified();
            tokio::pin!(idle);
            idle.as_mut().enable();
            if self.in_flight.load(Ordering::SeqCst) == 0 {
                return;
            }
            idle.await;
        }
    }

    /// From now on no connection outlives its request: a KrakenD that is told to stop waits about five seconds
    /// for connections that are open and have carried no request yet.
    pub(crate) fn retire(&self) {
        self.retired.store(true, Ordering::SeqCst);
        self.connections.disable_reuse();
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.retired.load(Ordering::SeqCst)
    }

    /// Whether it answers its health check, with 200 where nothing in the
    /// configuration may interfere.
    pub(crate) async fn is_healthy(&self) -> bool {
        let Some(response) = self.get_health().await else {
            return false;
        };
        !self.expects_health_200 || response.status() == StatusCode::OK
    }

    async fn get_health(&self) -> Option<Response<ResponseBody<UpstreamBody>>> {
        let path = self.health_path.as_deref().unwrap_or("/__health");
        self.get(self.port, path, "*/*").await
    }

    pub(super) async fn get(
        &self,
        port: u16,
        path: &str,
        accept: &str,
    ) -> Option<Response<ResponseBody<UpstreamBody>>> {
        let uri: Uri = format!("http://127.0.0.1:{port}{path}").parse().ok()?;
        let request = Request::get(uri).header(ACCEPT, accept);
        let request = request.body(Either::Right(Empty::new())).ok()?;
        tokio::time::timeout(PROBE_TIMEOUT, self.send(request))
            .await
            .ok()?
            .ok()
    }
}

/// A request that runs on a [`Live`] gateway.
pub(crate) struct InFlightGuard(Arc<KrakendInstance>);

impl InFlightGuard {
    pub(crate) fn instance(&self) -> &Arc<KrakendInstance> {
        &self.0
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if self.0.in_flight.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.idle.notify_waiters();
        }
    }
}
