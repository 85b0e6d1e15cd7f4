//! The sample backend, which serves JSON documents over HTTP and counts the calls.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// The response delay of `/slow`.
pub const SLOW_DELAY: Duration = Duration::from_millis(1_000);

/// The response body of `/large/…`.
static LARGE_BODY: [u8; 1 << 20] = [0; 1 << 20];

/// A running sample backend. Stops when dropped.
#[derive(Debug)]
pub struct SampleBackend {
    address: SocketAddr,
    state: Arc<Mutex<BackendState>>,
    server: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct BackendState {
    /// Call counts by first path segment, such as `/users`.
    calls: BTreeMap<String, u64>,
    slow_in_flight: usize,
    is_failing: bool,
    /// If set, every path has a document, which takes about this long.
    service_latency: Option<Duration>,
}

impl SampleBackend {
    /// Starts listening on the loopback interface.
    ///
    /// # Errors
    /// The port is in use.
    pub async fn start(port: u16) -> Result<Self> {
        let address = crate::ports::loopback(port);
        let listener = TcpListener::bind(address)
            .await
            .with_context(|| format!("the sample backend listens on {address}"))?;
        let state = Arc::new(Mutex::new(BackendState::default()));
        let server = tokio::spawn(serve(listener, state.clone()));
        Ok(Self {
            address,
            state,
            server,
        })
    }

    /// Like [`Self::start`], for a backend that stands for any service: every path has a document.
    pub(crate) async fn start_service(port: u16, latency: Duration) -> Result<Self> {
        let backend = Self::start(port).await?;
        backend.state.lock().service_latency = Some(latency);
        Ok(backend)
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the base URL, `http://host:port`.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the call counts by first path segment.
    pub fn calls(&self) -> BTreeMap<String, u64> {
        self.state.lock().calls.clone()
    }

    /// Sets whether the backend responds to document requests with 503.
    pub fn set_failing(&self, is_failing: bool) {
        self.state.lock().is_failing = is_failing;
    }

    /// Returns the number of `/slow` requests in flight.
    pub fn slow_in_flight(&self) -> usize {
        self.state.lock().slow_in_flight
    }
}

impl Drop for SampleBackend {
    fn drop(&mut self) {
        self.server.abort();
    }
}

async fn serve(listener: TcpListener, state: Arc<Mutex<BackendState>>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // The error may be temporary, such as running out of file descriptors.
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        };
        let _ = stream.set_nodelay(true);
        let state = state.clone();
        tokio::spawn(async move {
            let service = service_fn(move |request| handle_request(request, state.clone()));
            let mut server = hyper::server::conn::http1::Builder::new();
            // Connection errors are expected when a gateway exits.
            let _ = server
                .timer(TokioTimer::new())
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}

async fn handle_request(
    request: Request<Incoming>,
    state: Arc<Mutex<BackendState>>,
) -> Result<Response<Full<Bytes>>, hyper::http::Error> {
    let (head, body) = request.into_parts();
    // Drain the request body, because responding before its end would close the connection.
    let _ = body.collect().await;
    if head.uri.path().starts_with("/large/") {
        let cacheable = Response::builder().header(CACHE_CONTROL, "max-age=3600");
        return cacheable.body(Full::new(Bytes::from_static(&LARGE_BODY)));
    }
    let mut parts = head.uri.path().trim_start_matches('/').splitn(2, '/');
    let (kind, rest) = (
        parts.next().unwrap_or_default(),
        parts.next().unwrap_or_default(),
    );
    *state.lock().calls.entry(format!("/{kind}")).or_default() += 1;
    if kind == "status" {
        return Response::builder().status(rest).body(Full::default());
    }
    if kind == "slow" {
        state.lock().slow_in_flight += 1;
        tokio::time::sleep(SLOW_DELAY).await;
        state.lock().slow_in_flight -= 1;
    }
    let mut found = document(kind, rest);
    let service_latency = state.lock().service_latency;
    if let Some(latency) = service_latency {
        // A few responses take several times as long as most.
        let factor = 0.5 - 0.5 * rand::random_range(0.001..1.0_f64).ln();
        tokio::time::sleep(latency.mul_f64(factor)).await;
        found = found.or_else(|| Some(json!({"path": head.uri.path()})));
    }
    let (status, body) = match found {
        _ if state.lock().is_failing => (StatusCode::SERVICE_UNAVAILABLE, json!({})),
        Some(body) => (StatusCode::OK, body),
        None => (StatusCode::NOT_FOUND, json!({"error": "no such document"})),
    };
    Response::builder()
        .status(status)
        .header(CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(body.to_string())))
}

fn document(kind: &str, rest: &str) -> Option<Value> {
    let number = rest.parse::<u64>().ok();
    match kind {
        "users" => number.map(|id| json!({"user_id": id, "name": format!("User {id}"), "mail": format!("user-{id}@example.org")})),
        "orders" => number.map(|id| json!({"order_id": id, "lines": [{"article": "gateway", "count": 3}], "open": id % 2 == 0})),
        "versions" => number.map(|version| json!({"version": version})),
        "documents" => Some(json!({"name": rest, "text": "passed on as it is"})),
        "keys" => Some(crate::tokens::key_set()),
        "slow" => Some(json!({"slow": true})),
        _ => None,
    }
}
