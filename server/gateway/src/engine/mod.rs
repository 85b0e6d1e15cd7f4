//! The engine: a configuration's routes, swapped atomically, and what answers requests.

mod backend;
mod body;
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
mod own;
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
pub use body::{Body, BodyError};
pub(crate) use client::{
    AnswerBody, CallError, HttpClient, Listener, exchange, without_credentials,
};
pub use client::{Answering, ExchangeError, Pool, Sent};
pub(crate) use decode::data as decode_body;
pub(crate) use escape::decode;
pub(crate) use exchange::{
    Answer, NextProxy, NextResponder, Params, Proxy, Refusal, Request, Responder, Visit,
};
pub(crate) use failover::AttemptProgress;
pub use failover::EjectedHost;
pub use headers::{GATEWAY_VERSION, gateway_version, remove_connection_options};
pub(crate) use merge::Merged;
pub(crate) use responder::told;
pub(crate) use route::Lookup;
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
use crate::json::Json;
use crate::layers::{RemoteSets, Revocations, RevokeError, Stands};
use crate::server::Incoming;
use crate::statistics::{NO_ROUTE, RequestRecorder, Statistics};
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
    shared: Arc<Shared>,
}

struct Shared {
    statistics: Arc<Statistics>,
    key_sets: RemoteSets,
    revocations: Revocations,
    gateway: RwLock<Option<Arc<Gateway>>>,
    draining: Arc<AtomicBool>,
    stands: Stands,
    /// Another gateway serves, and tells of it.
    is_beside: bool,
}

impl Engine {
    /// An engine without a configuration: it answers every request with 503 and is not ready.
    pub fn new(statistics: Arc<Statistics>) -> Self {
        Self::with(statistics, false)
    }

    /// The same for answers that are compared with those of a gateway that serves: it writes no log and opens no port of telemetry.
    pub fn beside(statistics: Arc<Statistics>) -> Self {
        Self::with(statistics, true)
    }

    fn with(statistics: Arc<Statistics>, is_beside: bool) -> Self {
        let shared = Shared {
            statistics,
            key_sets: RemoteSets::default(),
            revocations: Revocations::default(),
            gateway: RwLock::new(None),
            draining: Arc::default(),
            stands: Stands::default(),
            is_beside,
        };
        Engine {
            shared: Arc::new(shared),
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
        ready: impl FnOnce(),
    ) -> Result<(), ApplyError> {
        let old = self.gateway();
        let gateway = Arc::new(Gateway::new(config, &self.shared, old.as_deref())?);
        ready();
        if let Some(old) = old {
            let statistics = &self.shared.statistics;
            statistics.replace_routes(&old.table, &gateway.table);
        }
        if !self.shared.is_beside {
            gateway.host_pools().for_each(|it| it.start_health_checks());
        }
        let (pages, log) = (gateway.meters.pages(), gateway.log.clone());
        *self
            .shared
            .gateway
            .write()
            .unwrap_or_else(PoisonError::into_inner) = Some(gateway);
        self.shared.stands.show(pages, &log);
        Ok(())
    }

    /// Serves nothing any more, and gives collectors of telemetry a few seconds to take what they do not have yet.
    pub async fn close(&self) {
        let gateway = self.shared.gateway.write();
        let gateway = gateway.unwrap_or_else(PoisonError::into_inner).take();
        let told = gateway.as_ref().and_then(|gateway| gateway.meters.told());
        drop(gateway);
        if let Some(told) = told {
            told.await;
        }
    }

    /// Whether a configuration is being served.
    pub fn is_ready(&self) -> bool {
        self.gateway().is_some()
    }

    /// A draining gateway answers its health path with 503 and ends connections with their next answer, so that traffic
    /// goes elsewhere. Whatever comes all the same is served.
    pub fn set_draining(&self, draining: bool) {
        self.shared.draining.store(draining, Ordering::Relaxed);
    }

    /// Whether traffic is being sent elsewhere.
    pub fn is_draining(&self) -> bool {
        self.shared.draining.load(Ordering::Relaxed)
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
    pub fn keep_revocations(&self, file: impl Into<PathBuf>) {
        self.shared.revocations.keep_in(file.into());
    }

    /// Refuses all tokens with one of these claims from now on, such as `jti-` and its value, for as long as the `auth/revoker` of
    /// the configuration says. Waits for the disk, so not for a thread that has other things to do.
    ///
    /// # Errors
    /// They are not revoked, or not for longer than this process lives.
    pub fn revoke_all(&self, claims: &[&[u8]]) -> Result<(), RevokeError> {
        self.shared.revocations.add(claims)
    }

    /// As [`Engine::revoke_all`], for everything that a filter revokes. It is one of KrakenD's `bloomfilter` package, marshaled, and
    /// of the size that the configuration says. Gives how full the engine's own one is then, from 0 to 1.
    ///
    /// # Errors
    /// As [`Engine::revoke_all`], and for a filter of another size.
    pub fn revoke_filter(&self, marshaled: &[u8]) -> Result<f64, RevokeError> {
        self.shared.revocations.unite(marshaled)
    }

    /// One claim, and whether it is revoked: see [`Engine::revoke_all`].
    pub fn revoke(&self, claim: &[u8]) -> bool {
        self.revoke_all(&[claim]).is_ok()
    }

    /// Whether tokens with this claim are refused.
    pub fn is_revoked(&self, claim: &[u8]) -> bool {
        self.shared.revocations.has(claim)
    }

    /// What this engine counts into.
    pub fn statistics(&self) -> &Arc<Statistics> {
        &self.shared.statistics
    }

    /// Answers one request. The request is counted when the answer's body has been sent or dropped.
    pub fn handle(
        &self,
        request: http::Request<Incoming>,
        peer: SocketAddr,
    ) -> impl Future<Output = Response<Body>> {
        let (parts, body) = request.into_parts();
        self.answer(Visit::new(parts, body.into(), peer), peer)
    }

    /// The same for a request without a body.
    pub async fn ask(&self, request: http::request::Parts, peer: SocketAddr) -> Response<Body> {
        let visit = Visit::new(request, ClientBody::Empty, peer);
        self.answer(visit, peer).await
    }

    async fn answer(&self, visit: Box<Visit>, peer: SocketAddr) -> Response<Body> {
        match self.gateway() {
            Some(gateway) => gateway.handle(visit, peer).await,
            None => {
                let statistics = &self.shared.statistics;
                let series = statistics.endpoint(NO_ROUTE, visit.parts.method.as_str());
                let message = json!({"message": "this gateway has no configuration that it can serve; publish one for its fleet, or see the node's log"});
                let response = render::json(StatusCode::SERVICE_UNAVAILABLE, &Json::of(&message));
                counted(response, RequestRecorder::new(series, Instant::now()))
            }
        }
    }

    fn gateway(&self) -> Option<Arc<Gateway>> {
        self.shared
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
fn counted(response: Response<Body>, mut recorder: RequestRecorder) -> Response<Body> {
    recorder.set_status(response.status());
    response.map(|body| body.recorded(recorder))
}
