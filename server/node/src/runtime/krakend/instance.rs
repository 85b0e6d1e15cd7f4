//! A running KrakenD, with everything that the front proxy needs to forward requests to it.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::ACCEPT;
use http::request::Parts;
use http::uri::Authority;
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{Either, Empty};
use krakend_gateway::{
    ClientIpRules, ConnectionPool, ConnectionReuse, HttpExchangeError, IncomingBody, PathGuard,
    ProxiedRoutes, ResponseBody, Router, TokenScreen,
};
use tokio::sync::Notify;

use super::gateway_process::GatewayProcess;
use super::listeners::ExtraListener;
use super::scrape::MetricsScraper;
use super::upload_timeouts::UploadTimeouts;

/// The request body that the front proxy forwards: the client's body, or an empty one.
pub(crate) type UpstreamRequestBody = Either<IncomingBody, Empty<Bytes>>;

/// The timeout for the node's own requests to KrakenD, which are health checks and scrapes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an idle connection to KrakenD stays in the pool.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// One KrakenD process, with its configuration, connection pool and count of in-flight requests.
pub(crate) struct KrakendInstance {
    pub(crate) process: GatewayProcess,
    /// The configuration file that the process was started with.
    pub(crate) file: PathBuf,
    pub(crate) port: u16,
    /// The address and `port`, as the URLs of forwarded requests have them.
    pub(crate) authority: Authority,
    /// The process's other ports, in the order in which they were assigned when its file was rendered.
    pub(crate) ports: Vec<u16>,
    pub(crate) digest: [u8; 32],
    /// The KrakenD release that this process runs.
    pub(crate) version: String,
    /// The content of `file` as it was written.
    pub(crate) rendered: Vec<u8>,
    pub(crate) routes: Option<ProxiedRoutes>,
    pub(crate) path_guard: Option<PathGuard>,
    pub(crate) token_screen: Option<TokenScreen>,
    pub(crate) client_ip_rules: ClientIpRules,
    /// Whether KrakenD needs `X-Forwarded-Proto` to know that the front proxy terminated TLS.
    pub(crate) needs_forwarded_proto: bool,
    pub(crate) health_path: Option<String>,
    pub(crate) expects_health_200: bool,
    pub(super) counters: Option<MetricsScraper>,
    pub(super) upload_timeouts: Arc<UploadTimeouts>,
    /// The configuration's extra listeners, each with the port on which this process serves it.
    pub(crate) listeners: Vec<(ExtraListener, u16)>,
    pub(super) activity: InstanceActivity,
}

/// The part of a [`KrakendInstance`] that changes while it serves.
pub(super) struct InstanceActivity {
    connections: ConnectionPool<UpstreamRequestBody>,
    in_flight: AtomicUsize,
    /// Set by every response, and cleared by [`KrakendInstance::is_responsive`].
    has_responded: AtomicBool,
    idle: Notify,
    /// Set before the process is stopped on purpose, so that its exit is not treated as a crash.
    retired: AtomicBool,
}

impl Default for InstanceActivity {
    fn default() -> Self {
        Self {
            connections: ConnectionPool::local(CONNECT_TIMEOUT, POOL_IDLE_TIMEOUT),
            in_flight: AtomicUsize::new(0),
            has_responded: AtomicBool::new(false),
            idle: Notify::new(),
            retired: AtomicBool::new(false),
        }
    }
}

impl KrakendInstance {
    pub(crate) fn router(&self) -> Option<&Router> {
        self.routes.as_ref().map(|routes| &routes.router)
    }

    pub(crate) async fn send(
        &self,
        head: &Parts,
        body: UpstreamRequestBody,
        reuse: ConnectionReuse,
    ) -> Result<Response<ResponseBody<UpstreamRequestBody>>, HttpExchangeError> {
        let response = self.activity.connections.request(head, body, reuse).await?;
        // Reading first keeps the cache line shared between cores.
        if !self.activity.has_responded.load(Ordering::Relaxed) {
            self.activity.has_responded.store(true, Ordering::Relaxed);
        }
        Ok(response)
    }

    /// Whether the process has sent any response since the last call, or responds to a health check now, with any status.
    pub(super) async fn is_responsive(&self) -> bool {
        if self.activity.has_responded.swap(false, Ordering::Relaxed) {
            return true;
        }
        self.get_health().await.is_some()
    }

    /// Counts a request as in flight until the returned guard is dropped.
    pub(crate) fn begin_request(self: Arc<Self>) -> InFlightGuard {
        self.activity.in_flight.fetch_add(1, Ordering::SeqCst);
        InFlightGuard(self)
    }

    /// Waits until no request is in flight.
    pub(crate) async fn wait_until_drained(&self) {
        loop {
            let idle = self.activity.idle.notified();
            tokio::pin!(idle);
            idle.as_mut().enable();
            if self.activity.in_flight.load(Ordering::SeqCst) == 0 {
                return;
            }
            idle.await;
        }
    }

    /// Marks the instance as retired and stops pooling its connections. A stopping KrakenD would wait about five seconds for open
    /// connections that have not yet carried a request.
    pub(crate) fn retire(&self) {
        self.activity.retired.store(true, Ordering::SeqCst);
        self.activity.connections.disable_reuse();
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.activity.retired.load(Ordering::SeqCst)
    }

    /// Whether the process responds to its health check. The status must be 200, unless the configuration may interfere with the
    /// check.
    pub(crate) async fn is_healthy(&self) -> bool {
        let Some(response) = self.get_health().await else {
            return false;
        };
        !self.expects_health_200 || response.status() == StatusCode::OK
    }

    async fn get_health(&self) -> Option<Response<ResponseBody<UpstreamRequestBody>>> {
        let path = self.health_path.as_deref().unwrap_or("/__health");
        self.get(self.port, path, "*/*").await
    }

    pub(super) async fn get(
        &self,
        port: u16,
        path: &str,
        accept: &str,
    ) -> Option<Response<ResponseBody<UpstreamRequestBody>>> {
        let uri: Uri = format!("http://127.0.0.1:{port}{path}").parse().ok()?;
        let request = Request::get(uri).header(ACCEPT, accept);
        let (head, body) = request.body(Either::Right(Empty::new())).ok()?.into_parts();
        tokio::time::timeout(
            PROBE_TIMEOUT,
            self.send(&head, body, ConnectionReuse::Pooled),
        )
        .await
        .ok()?
        .ok()
    }
}

/// Counts one request as in flight on a [`KrakendInstance`] until it is dropped.
pub(crate) struct InFlightGuard(Arc<KrakendInstance>);

impl InFlightGuard {
    pub(crate) fn instance(&self) -> &Arc<KrakendInstance> {
        &self.0
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if self.0.activity.in_flight.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.activity.idle.notify_waiters();
        }
    }
}
