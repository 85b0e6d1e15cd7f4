//! Web interface and HTTP API on port 9897.
//!
//! A request passes through `server`, `middleware` and the guard of its row in `routes` to one of the `handlers`, which reaches the
//! state through its `kind` of resource, or through `read` and `write`. `metrics` reports on the group's health.

mod auth;
mod body;
mod commit;
mod handlers;
mod kind;
mod metrics;
mod middleware;
mod oldest_level;
mod openapi;
mod page;
mod path;
mod precondition;
mod problem;
mod problem_types;
mod read;
mod removal;
mod resource;
mod routes;
mod server;
mod shared;
#[cfg(test)]
pub(crate) mod tests;
mod to_api;
mod upload;
mod write;

use std::{
    net::IpAddr,
    sync::{Arc, atomic::AtomicBool},
};

use anyhow::Context;
use axum::{
    Router,
    middleware::{from_fn, from_fn_with_state},
    routing::get,
};
use futures::FutureExt as _;
use krakend_gossip::GossipHandle;
use krakend_raft::GroupHandle;
use krakend_system::connection_limit::ConnectionLimiter;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tower_http::timeout::RequestBodyTimeoutLayer;

use crate::{
    alarm_rules::AlarmContext, group_metrics::MetricsCollector, licensing::LicenseService,
    nodes::NodeServiceContext, settings::ManagerConfig, trust::CredentialStore, watch::TopicWatch,
};
use handlers::{assets, handbook, statistics};
use middleware::{compression, conditional, plain_http, security_headers};
use server::{https, listener, workers};

pub use handlers::secret::status as secret_status;
pub use listener::bind;
pub use shared::SharedHttpState;
pub use statistics::live_statistics::handle_request as handle_live_statistics_request;
pub use to_api::license_from_claims;

/// Largest request body, in bytes.
pub const MAX_BODY_BYTES: usize = 2 << 20;

/// The manager's components and shared state, as passed to every HTTP handler.
pub struct ApiContext {
    pub settings: Arc<ManagerConfig>,
    pub group: GroupHandle,
    pub gossip: GossipHandle,
    pub trust: Arc<CredentialStore>,
    pub nodes: Arc<NodeServiceContext>,
    pub licensing: Arc<LicenseService>,
    pub metrics: Arc<MetricsCollector>,
    pub alarms: Arc<AlarmContext>,
    pub watch: Arc<TopicWatch>,
    /// Set once the admin token's file is written. `/readyz` fails until then.
    pub has_admin_token: Arc<AtomicBool>,
    pub shared: SharedHttpState,
    pub stop: CancellationToken,
}

/// Serves the API and the dashboard until the manager stops.
pub async fn serve(api: Arc<ApiContext>, listener: TcpListener) -> anyhow::Result<()> {
    let stop = api.stop.clone();
    let certificates = https::load_tls_config(&api)?;
    let service = router(api.clone());
    let limiter = ConnectionLimiter::from_open_file_limit();
    let request_log = auth::request_log::run(api.clone());
    let serving = workers::run(listener, stop.clone(), move |incoming| {
        let (api, service, certificates) = (api.clone(), service.clone(), certificates.clone());
        let limiter = limiter.clone();
        async move {
            let dropped = api.shared.counters.readers_dropped.clone();
            let address = incoming.address();
            let connections = https::spawn_acceptor(&api, incoming, limiter, certificates);
            let listener = listener::HttpListener::new(connections, address, dropped);
            let service = service.into_make_service_with_connect_info::<listener::PeerInfo>();
            axum::serve(listener, service)
                .with_graceful_shutdown(api.stop.clone().cancelled_owned())
                .await
                .context("serve")
        }
    });
    let serving = async { serving.await.context("the HTTP port failed") };
    tokio::try_join!(serving, request_log.map(Ok)).map(drop)
}

fn router(api: Arc<ApiContext>) -> Router {
    routes::router(&api)
        .route("/docs", get(handbook::serve))
        .route("/docs/", get(handbook::serve))
        .route("/docs/{*page}", get(handbook::serve))
        .fallback(assets::serve)
        .method_not_allowed_fallback(problem::method_not_allowed)
        .layer(from_fn_with_state(api.clone(), plain_http::restrict))
        .layer(from_fn(conditional::handle_if_none_match))
        .layer(from_fn(security_headers::add))
        .layer(from_fn(compression::compress))
        .layer(RequestBodyTimeoutLayer::new(listener::STALL_TIMEOUT))
        .layer(from_fn(listener::track_active_request))
        .with_state(api)
}

/// Whether `address` (`host:port`) is `localhost` or a loopback address.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
