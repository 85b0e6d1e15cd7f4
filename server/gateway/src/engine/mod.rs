//! The engine handles requests with the routes of the current configuration, which can be swapped atomically.

mod backend;
mod backend_target;
mod backend_upstream;
mod builtin_routes;
mod call_recorder;
mod fetch;
mod gateway;
mod manipulate;
mod path_guard;
mod pipeline;
mod proxied_routes;
mod redirects;
mod request_handler;
mod request_router;
mod responder;
mod telemetry_listeners;
mod token_screen;
mod websocket;

#[cfg(test)]
mod dns_tests;
#[cfg(test)]
mod tests;

pub use path_guard::PathGuard;
pub use proxied_routes::{ProxiedEndpoint, ProxiedRoutes};
pub use token_screen::{TokenRevokedError, TokenScreen};
pub use websocket::open_websockets;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use http::{Response, StatusCode};
use parking_lot::RwLock;
use serde_json::json;

use crate::access::AccessStore;
use crate::base::json::LazyJson;
use crate::config::ServiceConfig;
use crate::engine::telemetry_listeners::TelemetryListeners;
use crate::exchange::encoding::render;
use crate::exchange::{ClientRequest, GatewayBody};
use crate::features::limits::SharedLimiter;
use crate::features::{RemoteKeySets, RevocationStore, RevokeError};
use crate::monitoring::samples::{BackendErrorSource, RejectionReason};
use crate::monitoring::statistics::{GatewayStatistics, NO_ROUTE, RequestRecorder};
use crate::protocol::incoming::IncomingBody;
use crate::upstream::admission::Admission;
use crate::upstream::balancer::EjectedHost;
use crate::upstream::client::ClientBody;
use crate::upstream::host_record::HostRecords;
use gateway::Gateway;

/// The reason why a configuration was not applied. The engine keeps serving the previous one.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The document was parsed leniently and uses features that only a real KrakenD has.
    #[error("the embedded gateway cannot run this configuration: {}; remove this, or run the fleet on KrakenD", .0.join("; "))]
    Unsupported(Vec<String>),
    /// Two endpoints match the same requests.
    #[error("the endpoint {0} collides with another one; change its path")]
    RouteCollision(String),
    /// A backend of the endpoint is unusable, or one of the endpoint's layers cannot be built.
    #[error("the endpoint {endpoint} cannot be served: {reason}")]
    Backend {
        /// The endpoint's method and path pattern.
        endpoint: String,
        /// A description of the problem with the backend or layer.
        reason: String,
    },
    /// A service-level layer cannot be built.
    #[error("the service cannot be served: {0}; correct its extra_config")]
    Service(String),
}

/// The embedded gateway. Clones share the same state.
#[derive(Clone)]
pub struct Engine {
    state: Arc<EngineState>,
}

struct EngineState {
    statistics: Arc<GatewayStatistics>,
    key_sets: RemoteKeySets,
    revocations: RevocationStore,
    access: Arc<AccessStore>,
    limiter: Arc<SharedLimiter>,
    admission: Arc<Admission>,
    host_records: Arc<HostRecords>,
    gateway: RwLock<Option<Arc<Gateway>>>,
    draining: Arc<AtomicBool>,
    telemetry_listeners: TelemetryListeners,
    /// Whether logs, telemetry and health checks are off, because another gateway serves the real traffic and reports on it.
    is_silent: bool,
}

impl Engine {
    /// Creates an engine without a configuration. It is not ready, and responds to every request with 503.
    pub fn new(statistics: Arc<GatewayStatistics>) -> Self {
        Self::build(statistics, Arc::default(), false)
    }

    /// Like [`Engine::new`], but the engine writes no log and opens no telemetry port. It can thus run next to the serving
    /// gateway, for example to compare their responses.
    pub fn without_telemetry(statistics: Arc<GatewayStatistics>) -> Self {
        Self::build(statistics, Arc::default(), true)
    }

    /// Creates an engine without telemetry that accepts the same API keys as this one.
    #[must_use]
    pub fn for_trial(&self) -> Self {
        Self::build(GatewayStatistics::new(), self.access().clone(), true)
    }

    fn build(
        statistics: Arc<GatewayStatistics>,
        access: Arc<AccessStore>,
        is_silent: bool,
    ) -> Self {
        let state = EngineState {
            statistics,
            key_sets: RemoteKeySets::default(),
            revocations: RevocationStore::default(),
            access,
            limiter: Arc::default(),
            admission: Arc::default(),
            host_records: Arc::default(),
            gateway: RwLock::new(None),
            draining: Arc::default(),
            telemetry_listeners: TelemetryListeners::default(),
            is_silent,
        };
        Engine {
            state: Arc::new(state),
        }
    }

    /// Serves new requests with this configuration; requests in flight finish with the one they began with. On an error nothing
    /// changes.
    ///
    /// Rate limits, circuit breakers and caches with unchanged settings keep their state. Passing the same `Arc` that is already
    /// being served counts as a restart, and resets them.
    pub fn apply(&self, config: Arc<ServiceConfig>) -> Result<(), ApplyError> {
        self.apply_with(config, || ())
    }

    /// Like [`Engine::apply`], but calls `before_swap` once nothing can fail any more, before the new configuration receives its
    /// first request.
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
        *self.state.gateway.write() = Some(gateway);
        self.state.telemetry_listeners.serve(pages, &log);
        Ok(())
    }

    /// Stops serving, and waits up to a few seconds for pending telemetry to be flushed to the collectors.
    pub async fn close(&self) {
        let gateway = self.state.gateway.write().take();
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

    /// A draining gateway responds to its health path with 503 and closes each connection after its next response, so that
    /// traffic moves elsewhere. Requests that still arrive are served.
    pub fn set_draining(&self, draining: bool) {
        self.state.draining.store(draining, Ordering::Relaxed);
    }

    /// Whether the gateway is draining: see [`Engine::set_draining`].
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

    /// The backend hosts that are passed over because they fail, sorted.
    pub fn ejected_hosts(&self) -> Vec<EjectedHost> {
        let Some(gateway) = self.gateway() else {
            return Vec::new();
        };
        let mut hosts = Vec::from_iter(gateway.host_pools().flat_map(|pool| pool.ejected_hosts()));
        hosts.extend(
            gateway
                .balancers
                .iter()
                .flat_map(|balancer| balancer.avoided_hosts()),
        );
        hosts.sort_by(|a, b| a.host.cmp(&b.host));
        hosts.dedup_by(|a, b| a.host == b.host);
        hosts
    }

    /// Counts what the requests of each backend hold. A front proxy on the same port must use it too.
    pub fn admission(&self) -> &Arc<Admission> {
        &self.state.admission
    }

    /// Persists revocations in a file that only this engine uses, so that later configurations and processes know them. Call it
    /// before the first configuration is applied; without it, a restart loses all revocations. The file is created when a
    /// configuration has `auth/revoker`. If that fails, the failure is logged, and revocations last only as long as the process.
    pub fn persist_revocations(&self, file: impl Into<PathBuf>) {
        self.state.revocations.persist_to(file.into());
    }

    /// From now on rejects all tokens that have one of these claims, such as `jti-` followed by its value, for the time that the
    /// configuration's `auth/revoker` sets. Blocks on disk I/O, so do not call it on an async runtime's thread.
    ///
    /// # Errors
    /// The claims were not revoked, or could not be persisted and are revoked only until the process exits.
    pub fn revoke_all(&self, claims: &[&[u8]]) -> Result<(), RevokeError> {
        self.state.revocations.add(claims)
    }

    /// Like [`Engine::revoke_all`], for all claims in a Bloom filter. The filter must be marshaled by KrakenD's `bloomfilter`
    /// package, and have the configured size. Returns the resulting fill ratio of the engine's own filter, from 0 to 1.
    ///
    /// # Errors
    /// Fails like [`Engine::revoke_all`], and also if the filter has a different size.
    pub fn revoke_filter(&self, marshaled: &[u8]) -> Result<f64, RevokeError> {
        self.state.revocations.merge(marshaled)
    }

    /// Revokes one claim, and returns whether that succeeded. See [`Engine::revoke_all`].
    pub fn revoke(&self, claim: &[u8]) -> bool {
        self.revoke_all(&[claim]).is_ok()
    }

    /// Whether tokens with this claim are rejected.
    pub fn is_revoked(&self, claim: &[u8]) -> bool {
        self.state.revocations.is_revoked(claim)
    }

    /// The API keys and revocations that change without a new configuration.
    pub fn access(&self) -> &Arc<AccessStore> {
        &self.state.access
    }

    /// The buckets of the limits that a fleet shares.
    pub fn limiter(&self) -> &Arc<SharedLimiter> {
        &self.state.limiter
    }

    /// The statistics in which this engine records its requests.
    pub fn statistics(&self) -> &Arc<GatewayStatistics> {
        &self.state.statistics
    }

    /// Handles one request. The request is recorded in the statistics when the response body has been sent or dropped.
    pub fn handle(
        &self,
        request: http::Request<IncomingBody>,
        peer: SocketAddr,
    ) -> impl Future<Output = Response<GatewayBody>> {
        let (parts, body) = request.into_parts();
        self.dispatch(ClientRequest::new(parts, body.into(), peer), peer)
    }

    /// Like [`Engine::handle`], for a request without a body.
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
                let message = json!({"message": "this gateway has no configuration that it can serve; publish one for its fleet, or see the node's log"});
                let response = render::json(
                    StatusCode::SERVICE_UNAVAILABLE,
                    &LazyJson::from_serializable(&message),
                );
                if request.parts.uri.path() == "/__health" {
                    return response;
                }
                let series = statistics.endpoint(NO_ROUTE, request.parts.method.as_str());
                let trace = statistics.sampler().begin_trace(
                    &request.parts,
                    peer.ip(),
                    BackendErrorSource::Engine,
                );
                with_recorder(
                    RejectionReason::NoConfiguration.mark(response),
                    RequestRecorder::new(series, Instant::now(), trace),
                )
            }
        }
    }

    fn gateway(&self) -> Option<Arc<Gateway>> {
        self.state.gateway.read().clone()
    }
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine")
            .field("ready", &self.is_ready())
            .finish_non_exhaustive()
    }
}

/// Attaches `recorder` to the response, so that the request is recorded once the body has been sent.
fn with_recorder(
    response: Response<GatewayBody>,
    mut recorder: RequestRecorder,
) -> Response<GatewayBody> {
    recorder.set_head(response.status(), response.headers());
    if response.status().as_u16() >= 400
        && let Some(reason) = response.extensions().get::<RejectionReason>()
    {
        recorder.set_rejection(*reason);
    }
    if response
        .extensions()
        .get::<responder::IncompleteResponse>()
        .is_some()
    {
        recorder.set_incomplete();
    }
    response.map(|body| body.with_recorder(recorder))
}
