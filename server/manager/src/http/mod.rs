//! Web interface and HTTP API on port 9897.
//!
//! A request passes through `server`, `middleware` and the extractors of `auth` to one of the `handlers`, which reaches the
//! state through `read` and `write`. `metrics` reports on the group's health.

mod auth;
mod handlers;
mod metrics;
mod middleware;
mod openapi;
mod problem;
mod problem_types;
mod read;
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
    middleware::from_fn,
    routing::{MethodRouter, delete, get, post, put},
};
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
use handlers::{
    access::{self, api_keys, revocations},
    assets, audit, budget, bundles, clock, configuration, cookie, difference, discovery,
    embedded_features, events, feature_level, fleets, group, incidents, join_tokens, keyring,
    licensing, managers, measurements, nodes, notifications, operations, requests, restart,
    rollout, secret, snapshot,
    staged::{self, policy},
    statistics, timeline, tokens,
};
use middleware::{body_limit, compression, conditional, deadline, security_headers};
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
    let certificates = if api.settings.https.is_enabled() {
        Some(https::load_tls_config(&api)?)
    } else {
        None
    };
    let service = router(api.clone());
    let limiter = ConnectionLimiter::from_open_file_limit();
    workers::run(listener, stop.clone(), move |incoming| {
        let (api, service, certificates) = (api.clone(), service.clone(), certificates.clone());
        let limiter = limiter.clone();
        async move {
            let dropped = api.shared.counters.readers_dropped.clone();
            let address = incoming.address();
            let listener = match certificates {
                None => listener::HttpListener::plain(incoming, limiter, dropped),
                Some(certificates) => {
                    let connections = https::spawn_acceptor(&api, incoming, limiter, certificates);
                    listener::HttpListener::tls(connections, address, dropped)
                }
            };
            let service = service.into_make_service_with_connect_info::<listener::PeerInfo>();
            axum::serve(listener, service)
                .with_graceful_shutdown(api.stop.clone().cancelled_owned())
                .await
                .context("serve")
        }
    })
    .await
    .context("the HTTP port failed")
}

/// A path and its handlers, by method.
type ApiRoute = (&'static str, MethodRouter<Arc<ApiContext>>);

fn router(api: Arc<ApiContext>) -> Router {
    let router_from = |routes: Vec<ApiRoute>| {
        let routes = routes.into_iter();
        routes.fold(Router::new(), |all, (path, methods)| {
            all.route(path, methods)
        })
    };
    body_limit::with_max_body_size(router_from(routes()), MAX_BODY_BYTES)
        .merge(body_limit::with_max_body_size(
            router_from(document_routes()),
            configuration::MAX_BODY_BYTES,
        ))
        .fallback(assets::serve)
        .method_not_allowed_fallback(problem::method_not_allowed)
        .layer(from_fn(conditional::handle_if_none_match))
        .layer(from_fn(security_headers::add))
        .layer(from_fn(compression::compress))
        .layer(RequestBodyTimeoutLayer::new(listener::STALL_TIMEOUT))
        .layer(from_fn(listener::track_active_request))
        .with_state(api)
}

/// Routes that accept a whole configuration, and therefore have a higher body size limit.
fn document_routes() -> Vec<ApiRoute> {
    vec![
        (
            "/v1/fleets/{fleet}/versions",
            post(configuration::publish)
                .layer(from_fn(deadline::share_across_steps))
                .get(configuration::list),
        ),
        (
            "/v1/fleets/{fleet}/diff",
            get(difference::between).post(difference::diff_document),
        ),
        (
            "/v1/fleets/{fleet}/embedded-features",
            get(embedded_features::show),
        ),
        ("/v1/fleets/{fleet}/check", post(configuration::check)),
        (
            "/v1/fleets/{fleet}/files/{sha256}",
            axum::routing::put(bundles::store)
                .layer(from_fn(deadline::share_across_steps))
                .get(bundles::export),
        ),
        ("/v1/fleets/{fleet}/render", post(bundles::render)),
    ]
}

fn routes() -> Vec<ApiRoute> {
    vec![
        ("/livez", get(group::livez)),
        ("/readyz", get(group::readyz)),
        ("/metrics", get(metrics::metrics)),
        ("/v1/openapi.json", get(openapi::document)),
        (
            "/v1/session",
            get(cookie::current).post(cookie::begin).delete(cookie::end),
        ),
        ("/v1/status", get(group::status)),
        ("/v1/managers", get(group::managers).post(managers::add)),
        ("/v1/managers/{manager}", delete(managers::remove)),
        ("/v1/managers/{manager}/promote", post(managers::promote)),
        ("/v1/leadership", post(managers::transfer)),
        ("/v1/measurements", get(measurements::show)),
        ("/v1/nodes", get(nodes::list)),
        ("/v1/nodes/{id}", get(nodes::show).delete(nodes::remove)),
        ("/v1/nodes/{id}/drain", post(operations::drain)),
        ("/v1/nodes/{id}/undrain", post(operations::undrain)),
        ("/v1/nodes/{id}/restart", post(restart::restart)),
        ("/v1/nodes/{id}/document", get(operations::document)),
        ("/v1/nodes/{id}/log", get(operations::log)),
        (
            "/v1/nodes/{id}/log-level",
            get(operations::node_log_level).put(operations::set_node_log_level),
        ),
        ("/v1/log", get(operations::manager_log)),
        (
            "/v1/log-level",
            get(operations::log_level).put(operations::set_log_level),
        ),
        ("/v1/format", get(handlers::format::show)),
        ("/v1/fleets", get(fleets::list)),
        (
            "/v1/fleets/{fleet}",
            put(fleets::create).delete(fleets::remove),
        ),
        (
            "/v1/fleets/{fleet}/versions/{number}",
            get(configuration::show),
        ),
        (
            "/v1/fleets/{fleet}/versions/{number}/document",
            get(difference::export),
        ),
        (
            "/v1/fleets/{fleet}/rollback",
            post(difference::rollback).layer(from_fn(deadline::share_across_steps)),
        ),
        ("/v1/fleets/{fleet}/rollout", get(rollout::show)),
        (
            "/v1/fleets/{fleet}/rollouts",
            get(staged::list).post(staged::begin),
        ),
        ("/v1/fleets/{fleet}/rollouts/{rollout}", get(staged::show)),
        (
            "/v1/fleets/{fleet}/rollouts/{rollout}/{action}",
            post(staged::apply_rollout_action),
        ),
        (
            "/v1/fleets/{fleet}/policy",
            get(policy::show).put(policy::set).delete(policy::remove),
        ),
        ("/v1/fleets/{fleet}/policy/judge", put(staged::judge::set)),
        (
            "/v1/fleets/{fleet}/policy/checks/{name}",
            put(staged::checks::set).delete(staged::checks::remove),
        ),
        (
            "/v1/fleets/{fleet}/freeze",
            put(policy::freeze).delete(policy::unfreeze),
        ),
        (
            "/v1/license",
            get(licensing::show)
                .put(licensing::install)
                .delete(licensing::remove),
        ),
        (
            "/v1/fleets/{fleet}/api-keys",
            get(api_keys::list).post(api_keys::create),
        ),
        (
            "/v1/fleets/{fleet}/api-keys/{name}",
            delete(api_keys::revoke),
        ),
        (
            "/v1/fleets/{fleet}/api-keys/{name}/rotate",
            post(api_keys::rotate),
        ),
        ("/v1/fleets/{fleet}/api-key-imports", post(api_keys::import)),
        (
            "/v1/fleets/{fleet}/revocations",
            get(revocations::list).post(revocations::add),
        ),
        (
            "/v1/fleets/{fleet}/revocations/{revocation}",
            delete(revocations::remove),
        ),
        (
            "/v1/fleets/{fleet}/access-status",
            get(access::status::show),
        ),
        (
            "/v1/fleets/{fleet}/limited-clients",
            get(access::status::limited_clients),
        ),
        ("/v1/license/verify", post(licensing::check)),
        ("/v1/budget", get(budget::show)),
        ("/v1/budget/confirm", post(budget::confirm)),
        ("/v1/clock", get(clock::show)),
        ("/v1/clock/confirm", post(clock::confirm)),
        ("/v1/clock/reset", post(clock::reset)),
        (
            "/v1/feature-level",
            get(feature_level::show).post(feature_level::raise),
        ),
        ("/v1/secret", get(secret::show)),
        ("/v1/secret/rotate", post(secret::rotate)),
        ("/v1/keyring", get(keyring::show).post(keyring::install)),
        ("/v1/keyring/{key}", delete(keyring::remove)),
        ("/v1/keyring/{key}/use", post(keyring::activate)),
        ("/v1/statistics", get(statistics::query)),
        ("/v1/discovery/prometheus", get(discovery::prometheus)),
        ("/v1/events", get(events::events)),
        ("/v1/incidents", get(incidents::list)),
        ("/v1/incidents/{incident}", get(incidents::show)),
        (
            "/v1/incidents/{incident}/acknowledgement",
            put(incidents::acknowledge).delete(incidents::unacknowledge),
        ),
        (
            "/v1/incidents/{incident}/silence",
            put(incidents::silence).delete(incidents::unsilence),
        ),
        ("/v1/timeline", get(timeline::show)),
        ("/v1/requests", get(requests::list)),
        ("/v1/failures", get(requests::failures)),
        ("/v1/notifications", get(notifications::list)),
        (
            "/v1/notifications/{name}",
            put(notifications::set).delete(notifications::remove),
        ),
        ("/v1/notifications/{name}/test", post(notifications::test)),
        ("/v1/audit", get(audit::list)),
        ("/v1/audit/export", get(audit::export)),
        ("/v1/audit/verify", get(audit::verify)),
        ("/v1/tokens", get(tokens::list).post(tokens::create)),
        ("/v1/tokens/{id}", delete(tokens::revoke)),
        (
            "/v1/join-tokens",
            get(join_tokens::list).post(join_tokens::create),
        ),
        ("/v1/snapshot", get(snapshot::save)),
    ]
}

/// Whether `address` (`host:port`) is `localhost` or a loopback address.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
