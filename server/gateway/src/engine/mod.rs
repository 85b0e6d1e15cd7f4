//! The engine: a configuration's routes, swapped atomically, and what answers requests.

mod backend;
mod body;
mod builtin_routes;
mod client;
mod decode;
mod discovery;
pub(crate) mod error_details;
pub(crate) mod escape;
mod exchange;
mod failover;
mod feed;
mod fetch;
mod gateway;
mod gzip;
pub(crate) mod headers;
mod hosts;
mod manipulate;
mod merge;
mod payload_limit;
mod pipeline;
pub(crate) mod render;
mod responder;
mod route;
mod websocket;
mod wildcards;
mod xml;
mod xml_tree;
mod yaml;

#[cfg(test)]
mod tests;

pub(crate) use body::ClientBody;
pub use body::{BodyError, GatewayBody};
pub(crate) use client::{
    BackendBody, BackendCallError, BodyObserver, HttpClient, exchange, without_credentials,
};
pub use client::{ConnectionPool, HttpExchangeError, RequestBody, ResponseBody};
pub(crate) use decode::data as decode_body;
pub(crate) use escape::decode;
pub(crate) use exchange::{
    ClientRequest, NextProxy, NextResponder, PathParams, Proxy, ProxyRequest, ProxyResponse,
    RejectionError, Responder,
};
pub(crate) use failover::AttemptProgress;
pub use failover::EjectedHost;
pub use headers::{GATEWAY_VERSION, gateway_version, remove_connection_options};
pub(crate) use merge::ResponseMerger;
pub(crate) use responder::error_message;
pub(crate) use route::RouteLookup;
pub use route::RouteTable;
pub use websocket::open_websockets;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Instant;

use http::{Response, StatusCode};
use serde_json::json;

use crate::config::ServiceConfig;
use crate::json::LazyJson;
use crate::layers::{RemoteKeySets, RevocationStore, RevokeError, TelemetryListeners};
use crate::server::IncomingBody;
use crate::statistics::{GatewayStatistics, NO_ROUTE, RequestRecorder};
use gateway::Gateway;

/// Why a configuration was not taken. The engine goes on with what it had.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The document was parsed leniently and holds what only a real KrakenD can do.
    #[error("the embedded gateway cannot run this configuration: {}; remove this, or run the fleet on KrakenD", .0.join("; "))]
    Unsupported(Vec<String>),
    /// Two endpoints cannot be told apart.
    #[error("the endpoint {0} collides with another one; change its path")]
    RouteCollision(String),
    /// A backend cannot be called, or a layer of the endpoint cannot be had.
    #[error("the endpoint {endpoint} cannot be served: {reason}")]
    Backend {
        /// Method and pattern.
        endpoint: String,
        /// What is wrong with the backend.
        reason: String,
    },
    /// A layer of the service cannot be had.
    #[error("the service cannot be served: {0}; correct its extra_config")]
    Service(String),
}

/// The embedded gateway. Clones share everything.
#[derive(Clone)]
pub struct Engine {
    state: Arc<EngineState>,
}

struct EngineState {
    statistics: Arc<GatewayStatistics>,
    key_sets: RemoteKeySets,
    revocations: RevocationStore,
    gateway: RwLock<Option<Arc<Gateway>>>,
    draining: Arc<AtomicBool>,
    telemetry_listeners: TelemetryListeners,
    /// Another gateway serves, and tells of it.
    is_silent: bool,
}

impl Engine {
    /// An engine without a configuration: it answers every request with 503 and is not ready.
    pub fn new(statistics: Arc<GatewayStatistics>) -> Self {
        Self::build(statistics, false)
    }

    /// The same for answers that are compared with those of a gateway that serves: it writes no log and opens no port of telemetry.
    pub fn without_telemetry(statistics: Arc<GatewayStatistics>) -> Self {
        Self::build(statistics, true)
    }

    fn build(statistics: Arc<GatewayStatistics>, is_silent: bool) -> Self {
        let state = EngineState {
            statistics,
            key_sets: RemoteKeySets::default(),
            revocations: RevocationStore::default(),
            gateway: RwLock::new(None),
            draining: Arc::default(),
            telemetry_listeners: TelemetryListeners::default(),
            is_silent,
        };
        Engine {
            state: Arc::new(state),
        }
    }

    /// Serves new requests by this configuration; requests in flight end on the one they began with. On an error nothing changes.
    ///
    /// Limits, breakers and caches with unchanged settings keep their state, unless this is the very `Arc` that serves: that is a restart.
    pub fn apply(&self, config: Arc<ServiceConfig>) -> Result<(), ApplyError> {
        self.apply_with(config, || ())
    }

    /// As [`Engine::apply`]. `ready` is called once nothing can fail any more, before the first request gets to the configuration.
    pub fn apply_with(
        &self,
        config: Arc<ServiceConfig>,
        before_swap: impl FnOnce(),
    ) -> Result<(), ApplyError> {
        let old = self.gateway();
        let gateway = Arc::new(Gateway::new(config, &self.state, old.as_deref())?);
        before_swap();
        if let Some(old) = old {
            let statistics = &self.state.statistics;
            statistics.replace_routes(&old.table, &gateway.table);
        }
        if !self.state.is_silent {
            gateway.host_pools().for_each(|it| it.start_health_checks());
        }
        let (pages, log) = (gateway.meters.pages(), gateway.log.clone());
        *self
            .state
            .gateway
            .write()
            .unwrap_or_else(PoisonError::into_inner) = Some(gateway);
        self.state.telemetry_listeners.serve(pages, &log);
        Ok(())
    }

    /// Serves nothing any more, and gives collectors of telemetry a few seconds to take what they do not have yet.
    pub async fn close(&self) {
        let gateway = self.state.gateway.write();
        let gateway = gateway.unwrap_or_else(PoisonError::into_inner).take();
        let flushed = gateway.as_ref().and_then(|gateway| gateway.meters.flush());
        drop(gateway);
        if let Some(flushed) = flushed {
            flushed.await;
        }
    }

    /// Whether a configuration is being served.
    pub fn is_ready(&self) -> bool {
        self.gateway().is_some()
    }

    /// A draining gateway answers its health path with 503 and ends connections with their next answer, so that traffic
    /// goes elsewhere. Whatever comes all the same is served.
    pub fn set_draining(&self, draining: bool) {
        self.state.draining.store(draining, Ordering::Relaxed);
    }

    /// Whether traffic is being sent elsewhere.
    pub fn is_draining(&self) -> bool {
        self.state.draining.load(Ordering::Relaxed)
    }

    /// Whether this is the health path of the configuration that is being served.
    pub fn is_health_path(&self, path: &str) -> bool {
        let config = self.config();
        config.is_some_and(|it| it.router.health_path.as_deref() == Some(path))
    }

    /// The configuration that is being served.
    pub fn config(&self) -> Option<Arc<ServiceConfig>> {
        self.gateway().map(|gateway| gateway.config.clone())
    }

    /// The backend hosts that get no requests because they fail, sorted.
    pub fn ejected_hosts(&self) -> Vec<EjectedHost> {
        let gateway = self.gateway();
        let pools = gateway.iter().flat_map(|it| it.host_pools());
        let mut hosts: Vec<_> = pools.flat_map(|it| it.ejected_hosts()).collect();
        hosts.sort_by(|a, b| (&a.host, a.since).cmp(&(&b.host, b.since)));
        hosts.dedup_by(|a, b| a.host == b.host);
        hosts
    }

    /// Keeps what is revoked in a file of this engine's own, from which the configurations and processes to come know it. Call it
    /// before the first configuration is applied: without it a restart forgets all. The file is made when a configuration has
    /// `auth/revoker`; where it cannot be, the log says so, and all is forgotten with the process.
    pub fn persist_revocations(&self, file: impl Into<PathBuf>) {
        self.state.revocations.persist_to(file.into());
    }

    /// Refuses all tokens with one of these claims from now on, such as `jti-` and its value, for as long as the `auth/revoker` of
    /// the configuration says. Waits for the disk, so not for a thread that has other things to do.
    ///
    /// # Errors
    /// They are not revoked, or not for longer than this process lives.
    pub fn revoke_all(&self, claims: &[&[u8]]) -> Result<(), RevokeError> {
        self.state.revocations.add(claims)
    }

    /// As [`Engine::revoke_all`], for everything that a filter revokes. It is one of KrakenD's `bloomfilter` package, marshaled, and
    /// of the size that the configuration says. Gives how full the engine's own one is then, from 0 to 1.
    ///
    /// # Errors
    /// As [`Engine::revoke_all`], and for a filter of another size.
    pub fn revoke_filter(&self, marshaled: &[u8]) -> Result<f64, RevokeError> {
        self.state.revocations.merge(marshaled)
    }

    /// One claim, and whether it is revoked: see [`Engine::revoke_all`].
    pub fn revoke(&self, claim: &[u8]) -> bool {
        self.revoke_all(&[claim]).is_ok()
    }

    /// Whether tokens with this claim are refused.
    pub fn is_revoked(&self, claim: &[u8]) -> bool {
        self.state.revocations.is_revoked(claim)
    }

    /// What this engine counts into.
    pub fn statistics(&self) -> &Arc<GatewayStatistics> {
        &self.state.statistics
    }

    /// Answers one request. The request is counted when the answer's body has been sent or dropped.
    pub fn handle(
        &self,
        request: http::Request<IncomingBody>,
        peer: SocketAddr,
    ) -> impl Future<Output = Response<GatewayBody>> {
        let (parts, body) = request.into_parts();
        self.dispatch(ClientRequest::new(parts, body.into(), peer), peer)
    }

    /// The same for a request without a body.
    pub async fn handle_without_body(
        &self,
        parts: http::request::Parts,
        peer: SocketAddr,
    ) -> Response<GatewayBody> {
        let request = ClientRequest::new(parts, ClientBody::Empty, peer);
        self.dispatch(request, peer).await
    }

    async fn dispatch(
        &self,
        request: Box<ClientRequest>,
        peer: SocketAddr,
    ) -> Response<GatewayBody> {
        match self.gateway() {
            Some(gateway) => gateway.handle(request, peer).await,
            None => {
                let statistics = &self.state.statistics;
                let series = statistics.endpoint(NO_ROUTE, request.parts.method.as_str());
                let message = json!({"message": "this gateway has no configuration that it can serve; publish one for its fleet, or see the node's log"});
                let response = render::json(
                    StatusCode::SERVICE_UNAVAILABLE,
                    &LazyJson::from_serializable(&message),
                );
                with_recorder(response, RequestRecorder::new(series, Instant::now()))
            }
        }
    }

    fn gateway(&self) -> Option<Arc<Gateway>> {
        self.state
            .gateway
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine")
            .field("ready", &self.is_ready())
            .finish_non_exhaustive()
    }
}

/// Counts the request when the answer has been sent.
fn with_recorder(
    response: Response<GatewayBody>,
    mut recorder: RequestRecorder,
) -> Response<GatewayBody> {
    recorder.set_status(response.status());
    response.map(|body| body.with_recorder(recorder))
}
