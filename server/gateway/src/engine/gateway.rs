//! Builds a configuration into a gateway that is ready to serve: the router, and the layers in front of it.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use http::{Method, Response, StatusCode};
use krakend_routing::{Router, escape};
use parking_lot::Mutex;

use super::path_guard::PathGuard;
use super::request_router::{
    RequestRouter, Route, RouteDispatcher, RouteHandler, unhandled_series,
};
use super::{ApplyError, EngineState, pipeline, with_recorder};
use crate::base::json::LazyJson;
use crate::config::{self, ServiceConfig, route_table};
use crate::exchange::encoding::render;
use crate::exchange::headers::{self, VersionHeaders};
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, gzip};
use crate::features::proxy::ProxyOptions;
use crate::features::qos::http_cache::SharedCaches;
use crate::features::{
    self, BuildContext, FormattedAccessLog, GatewayLog, RetainedLayerStates, ServiceAuthentication,
    ServiceTelemetry,
};
use crate::monitoring::inputs::{CorsSampler, InputSampler};
use crate::monitoring::samples::BackendErrorSource;
use crate::monitoring::statistics::{GatewayStatistics, RequestRecorder};
use crate::protocol::header_values;
use crate::upstream::balancer::Balancer;
use crate::upstream::client::HttpClient;
use crate::upstream::failover::HostPool;

/// A configuration, ready to serve.
pub struct Gateway {
    pub config: Arc<ServiceConfig>,
    pub table: Arc<Router>,
    pub log: Arc<GatewayLog>,
    pub meters: ServiceTelemetry,
    pub balancers: Vec<Arc<Balancer>>,
    /// The HTTP client for this configuration's backends.
    client: HttpClient,
    states: RetainedLayerStates,
    statistics: Arc<GatewayStatistics>,
    /// The entry point for requests: the router, wrapped in the layers that run before routing.
    entry: NextResponder,
    access_log: Option<Arc<FormattedAccessLog>>,
    cors_inputs: Option<CorsSampler>,
}

impl Gateway {
    /// Builds the gateway. It takes over the backend connections of `previous` if the transport settings are the same.
    pub fn new(
        config: Arc<ServiceConfig>,
        engine: &EngineState,
        previous: Option<&Gateway>,
    ) -> Result<Self, ApplyError> {
        if !config.unsupported.is_empty() {
            return Err(ApplyError::Unsupported(config.unsupported.clone()));
        }
        let (before_endpoints, after_endpoints) = config::builtin_routes(&config);
        let table = Arc::new(route_table(&config));
        table.check_complete().map_err(ApplyError::RouteCollision)?;
        let statistics = &engine.statistics;
        let (log, meters) = if engine.is_silent {
            (
                Arc::new(GatewayLog::disabled()),
                ServiceTelemetry::default(),
            )
        } else {
            let log = Arc::new(GatewayLog::new(&config.extra));
            let meters = ServiceTelemetry::new(&config, &log);
            (log, meters)
        };
        let client = HttpClient::new(&config.transport, previous.map(|it| &it.client));
        if previous.is_some_and(|it| !backend_hosts(&it.config).is_subset(&backend_hosts(&config)))
        {
            client.close_idle_connections();
        }
        let is_restart = |it: &&Gateway| Arc::ptr_eq(&it.config, &config);
        let states = RetainedLayerStates::inherit_from(
            previous.filter(|it| !is_restart(it)).map(|it| &it.states),
        );
        let caches = SharedCaches::for_config(&config, &states);
        let auth = ServiceAuthentication::new(&config);
        let auth = auth.map_err(|error| ApplyError::Service(error.to_string()))?;
        let balancers = Mutex::default();
        let context = BuildContext {
            balancers: &balancers,
            host_records: &engine.host_records,
            auth: &auth,
            access: &engine.access,
            limiter: &engine.limiter,
            states: &states,
            caches: &caches,
            service: &config,
            endpoint: None,
            backend: None,
            client: &client,
            statistics,
            key_sets: &engine.key_sets,
            revocations: &engine.revocations,
            log: &log,
            meters: &meters,
        };
        let endpoints = config.endpoints.iter().map(|endpoint| {
            let to_error = |error: features::FeatureError| ApplyError::Backend {
                endpoint: format!("{} {}", endpoint.method, endpoint.endpoint),
                reason: error.to_string(),
            };
            Ok::<_, ApplyError>(Route {
                handler: RouteHandler::Endpoint(
                    pipeline::endpoint(endpoint, &context).map_err(to_error)?,
                ),
                series: (!endpoint.is_catch_all())
                    .then(|| statistics.endpoint(&endpoint.endpoint, &endpoint.method)),
                inputs: Some(InputSampler::new(endpoint)),
                admission: Some(
                    engine
                        .admission
                        .for_endpoint(endpoint, ProxyOptions::for_endpoint(endpoint).is_sequential),
                ),
            })
        });
        let builtin = before_endpoints
            .into_iter()
            .chain(after_endpoints)
            .map(|builtin| {
                Ok(Route {
                    handler: RouteHandler::Builtin(builtin.handler),
                    series: Some(statistics.endpoint(&builtin.path, builtin.method)),
                    admission: None,
                    inputs: None,
                })
            });
        let router = &config.router;
        let dispatcher = Arc::new(RouteDispatcher {
            routes: endpoints.chain(builtin).collect::<Result<_, _>>()?,
            version: VersionHeaders::from_config(&config),
            not_found: router
                .not_found_body
                .as_ref()
                .map(LazyJson::from_serializable),
            wrong_method: router
                .method_not_allowed_body
                .as_ref()
                .map(LazyJson::from_serializable),
        });
        let service_layers = if features::is_any_configured(features::SERVICE, &config.extra) {
            let service_layers = features::wrap(
                features::SERVICE,
                &config.extra,
                dispatcher.clone(),
                &context,
            );
            Some(service_layers.map_err(|error| ApplyError::Service(error.to_string()))?)
        } else {
            None
        };
        let router = Arc::new(RequestRouter {
            config: config.clone(),
            table: table.clone(),
            path_guard: PathGuard::for_config(&config),
            statistics: statistics.clone(),
            draining: engine.draining.clone(),
            dispatcher,
            service_layers,
        });
        let entry = features::wrap(features::ENTRY, &config.extra, router, &context)
            .map_err(|error| ApplyError::Service(error.to_string()))?;
        let entry = gzip::wrap(config.router.gzip, entry);
        Ok(Gateway {
            access_log: FormattedAccessLog::for_service(&context),
            cors_inputs: CorsSampler::new(&config),
            client,
            states: states.finish(),
            balancers: balancers.into_inner(),
            statistics: statistics.clone(),
            config,
            table,
            log,
            meters,
            entry,
        })
    }

    pub fn host_pools(&self) -> impl Iterator<Item = Arc<HostPool>> + use<> {
        self.states.all().into_iter()
    }

    /// Handles one request.
    pub async fn handle(
        &self,
        mut request: Box<ClientRequest>,
        peer: SocketAddr,
    ) -> Response<GatewayBody> {
        let started = Instant::now();
        let (method, uri) = (request.parts.method.clone(), request.parts.uri.clone());
        // Determine the client IP before headers are removed, or a client could hide behind its load balancer with
        // `Connection: X-Forwarded-For`.
        request.client_ip = self
            .config
            .router
            .client_ip
            .resolve(&request.parts.headers, peer);
        if let Some(cors_inputs) = &self.cors_inputs {
            cors_inputs.sample(&self.statistics, &request.parts, request.client_ip);
        }
        let trace = self.statistics.sampler().begin_observed_trace(
            &request.parts,
            request.client_ip,
            BackendErrorSource::Engine,
            self.access_log
                .as_ref()
                .and_then(|log| log.begin(&request.parts)),
        );
        let response = match escape::decode(uri.path()) {
            // `OPTIONS *` refers to the server as a whole, not to a resource (RFC 9110, 9.3.7).
            Some(_) if method == Method::OPTIONS && uri.path() == "*" => {
                render::empty(StatusCode::OK)
            }
            Some(_) => {
                request.trace.clone_from(&trace);
                // HAProxy passes a client's `Connection` on, which could remove the address or the tier that the proxy has set.
                if !self.config.router.client_ip.is_listed_proxy(peer) {
                    headers::remove_connection_options(&mut request.parts.headers);
                }
                self.entry.respond(request).await
            }
            None => render::rejection(StatusCode::BAD_REQUEST, "400 Bad Request"),
        };
        let mut response = if response.body().is_counted() {
            response
        } else {
            // A layer before the router has responded.
            let series = unhandled_series(&self.table, &self.statistics, &method, uri.path());
            with_recorder(response, RequestRecorder::new(series, started, trace))
        };
        let write_timeout = self.config.write_timeout;
        let is_event_stream = response.body().has_unknown_length()
            && header_values::is_event_stream(response.headers());
        let body = response.body_mut();
        body.begin_sending(&method, is_event_stream, write_timeout);
        response
    }
}

fn backend_hosts(config: &ServiceConfig) -> HashSet<&String> {
    let backends = config.endpoints.iter().flat_map(|it| &it.backends);
    backends.flat_map(|it| &it.hosts).collect()
}
