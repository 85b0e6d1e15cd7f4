//! The node's read-only HTTP API on its loopback port: health probes, status and metrics.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::connect_info::Connected;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use axum::serve::{IncomingStream, Listener};
use krakend_system::connection_limit::{ConnectionLimiter, ConnectionSlot, LimitedStream};
use tokio::net::{TcpListener, TcpStream};

use crate::status::StatusReporter;

type StatusApiState = State<Arc<StatusReporter>>;

/// The port of the node's API could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {listen} for the node's own API: {source}; set `api_listen`")]
pub struct ApiBindError {
    listen: SocketAddr,
    source: std::io::Error,
}

/// Binds the API port and serves it until the process exits. Returns the bound address.
pub async fn start(
    listen: SocketAddr,
    reporter: Arc<StatusReporter>,
) -> Result<SocketAddr, ApiBindError> {
    let bind_error = |source| ApiBindError { listen, source };
    let listener = TcpListener::bind(listen).await.map_err(bind_error)?;
    let address = listener.local_addr().map_err(bind_error)?;
    let router = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(readiness))
        .route("/metrics", get(metrics))
        .route(
            "/v1/status",
            get(|State(reporter): StatusApiState| async move { Json(reporter.json()) }),
        )
        .route(
            "/v1/members",
            get(|State(reporter): StatusApiState| async move { Json(reporter.members()) }),
        )
        .layer(middleware::from_fn(track_request))
        .with_state(reporter);
    let limited_listener = LimitedListener(listener, ConnectionLimiter::from_open_file_limit());
    let service = router.into_make_service_with_connect_info::<ConnectionSlotInfo>();
    tokio::spawn(async move {
        if let Err(error) = axum::serve(limited_listener, service).await {
            tracing::error!("the node's API stopped: {error}");
        }
    });
    Ok(address)
}

/// A listener whose idle connections time out, or are closed earlier to make room for new ones.
struct LimitedListener(TcpListener, ConnectionLimiter);

impl Listener for LimitedListener {
    type Io = LimitedStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        let (stream, address) = Listener::accept(&mut self.0).await;
        (LimitedStream::new(stream, self.1.admit()), address)
    }

    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[derive(Clone)]
struct ConnectionSlotInfo(Arc<ConnectionSlot>);

impl Connected<IncomingStream<'_, LimitedListener>> for ConnectionSlotInfo {
    fn connect_info(stream: IncomingStream<'_, LimitedListener>) -> Self {
        Self(stream.io().slot().clone())
    }
}

async fn track_request(
    ConnectInfo(peer): ConnectInfo<ConnectionSlotInfo>,
    request: Request,
    next: Next,
) -> Response {
    let _request_guard = peer.0.begin_request();
    next.run(request).await
}

async fn readiness(State(reporter): StatusApiState) -> impl IntoResponse {
    if reporter.runtime.is_draining() {
        return (StatusCode::SERVICE_UNAVAILABLE, "the node is draining\n");
    }
    if reporter.runtime.is_ready() {
        (StatusCode::OK, "ready\n")
    } else {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "the gateway has no configuration or is down\n",
        )
    }
}

async fn metrics(State(reporter): StatusApiState) -> impl IntoResponse {
    let content_type = "text/plain; version=0.0.4";
    (
        [(header::CONTENT_TYPE, content_type)],
        crate::metrics::render(&reporter),
    )
}
