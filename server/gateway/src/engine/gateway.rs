//! Builds a configuration into a gateway that is ready to serve: the router, the layers in front of it, and the router's own
//! responses such as redirects and 404.

use std::borrow::Cow;
use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::header::{ALLOW, HeaderValue};
use http::{Method, Response, StatusCode};
use krakend_routing::{REST_PARAM, RouteLookup, escape};

use super::failover::HostPool;
use super::path_guard::PathGuard;
use super::redirects::{redirect, trailing_slash_target};
use super::{ApplyError, EngineState, builtin_routes, pipeline, with_recorder};
use crate::base::json::LazyJson;
use crate::config::{self, BuiltinHandler, CATCH_ALL, RouteTable, ServiceConfig};
use crate::exchange::encoding::render;
use crate::exchange::headers::{self, VersionHeaders};
use crate::exchange::{
    ClientRequest, GatewayBody, NextResponder, Responder, RouteDestination, gzip,
};
use crate::features::qos::http_cache::SharedCaches;
use crate::features::{
    self, BuildContext, FormattedAccessLog, GatewayLog, RetainedLayerStates, ServiceAuthentication,
    ServiceTelemetry,
};
use crate::monitoring::samples::BackendErrorSource;
use crate::monitoring::statistics::{EndpointSeries, GatewayStatistics, RequestRecorder};
use crate::protocol::canonical_path::AmbiguousPathError;
use crate::protocol::header_values;
use crate::upstream::client::HttpClient;

/// A configuration, ready to serve.
pub struct Gateway {
    pub config: Arc<ServiceConfig>,
    pub table: Arc<RouteTable>,
    pub log: Arc<GatewayLog>,
    pub meters: ServiceTelemetry,
    /// The HTTP client for this configuration's backends.
    client: HttpClient,
    states: RetainedLayerStates,
    statistics: Arc<GatewayStatistics>,
    /// The entry point for requests: the router, wrapped in the layers that run before routing.
    entry: NextResponder,
    access_log: Option<Arc<FormattedAccessLog>>,
}

/// Finds the route of a request.
struct RequestRouter {
    config: Arc<ServiceConfig>,
    table: Arc<RouteTable>,
    path_guard: Option<PathGuard>,
    statistics: Arc<GatewayStatistics>,
    draining: Arc<AtomicBool>,
    dispatcher: Arc<RouteDispatcher>,
    /// The dispatcher wrapped in the service-level layers, if any are configured. Redirects and the health path bypass them.
    service_layers: Option<NextResponder>,
}

/// Passes a routed request to its handler, or responds with 404 or 405.
struct RouteDispatcher {
    /// The routes, with the same indexes as in the [`RouteTable`].
    routes: Vec<Route>,
    version: VersionHeaders,
    /// The custom response bodies for 404 and 405 (`error_body`).
    not_found: Option<LazyJson>,
    wrong_method: Option<LazyJson>,
}

struct Route {
    handler: RouteHandler,
    /// The route's statistics. `None` for the catch-all, which has a series for each method.
    series: Option<Arc<EndpointSeries>>,
}

enum RouteHandler {
    Endpoint(NextResponder),
    Builtin(BuiltinHandler),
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
        let table = Arc::new(RouteTable::new(&config));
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
        let context = BuildContext {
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
            })
        });
        let builtin = before_endpoints
            .into_iter()
            .chain(after_endpoints)
            .map(|builtin| {
                Ok(Route {
                    handler: RouteHandler::Builtin(builtin.handler),
                    series: Some(statistics.endpoint(&builtin.path, builtin.method)),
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
            client,
            states: states.finish(),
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

/// The statistics series for a request that no endpoint has handled.
fn unhandled_series(
    table: &RouteTable,
    statistics: &GatewayStatistics,
    method: &Method,
    path: &str,
) -> Arc<EndpointSeries> {
    let method = method.as_str();
    match table.counted_endpoint(method, path) {
        Some(endpoint) => statistics.endpoint(endpoint, method),
        None => statistics.endpoint(&statistics.unrouted_label(method, path), method),
    }
}

impl Responder for RequestRouter {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        self.route(request).boxed()
    }
}

impl RequestRouter {
    async fn route(&self, mut request: Box<ClientRequest>) -> Response<GatewayBody> {
        let started = Instant::now();
        if let Some(guard) = &self.path_guard
            && let Err(error) = guard.normalize(&self.table, &mut request.parts)
        {
            return self.reject_path(&request, error, started);
        }
        let method = &request.parts.method;
        let raw_path = request.parts.uri.path();
        let found = match self.table.lookup(method.as_str(), raw_path) {
            RouteLookup::Found(index, params) => Ok((index, params, None)),
            RouteLookup::Wildcard(it) => Ok((it.index, it.params, Some(it.rest))),
            other => Err(other),
        };
        let (index, params, rest) = match found {
            Ok(found) => found,
            Err(other) => {
                return Box::pin(self.respond_without_route(request, other, started)).await;
            }
        };
        let Some(route) = self.dispatcher.routes.get(index) else {
            return render::empty(StatusCode::NOT_FOUND);
        };
        if let RouteHandler::Builtin(BuiltinHandler::Health) = route.handler {
            return builtin_routes::health(self.draining.load(Ordering::Relaxed));
        }
        let series = match &route.series {
            Some(series) => series.clone(),
            None => self.statistics.endpoint(CATCH_ALL, method.as_str()),
        };
        let mut recorder = RequestRecorder::new(series, started, request.trace.clone());
        recorder.set_timeout(self.config.write_timeout);
        let checked = params
            .iter()
            .filter(|_| self.config.router.checks_parameters);
        if let Some(message) = checked
            .filter_map(|(_, value)| parameter_error(value))
            .next()
        {
            return with_recorder(
                render::rejection(StatusCode::BAD_REQUEST, message),
                recorder,
            );
        }
        request.params = params;
        request
            .params
            .extend(rest.map(|it| (REST_PARAM.to_owned(), it)));
        request.destination = RouteDestination::Route(index);
        with_recorder(self.dispatch(request).await, recorder)
    }

    fn reject_path(
        &self,
        request: &ClientRequest,
        error: AmbiguousPathError,
        started: Instant,
    ) -> Response<GatewayBody> {
        let head = &request.parts;
        let series = unhandled_series(&self.table, &self.statistics, &head.method, head.uri.path());
        let recorder = RequestRecorder::new(series, started, request.trace.clone());
        with_recorder(path_rejection(error), recorder)
    }

    async fn respond_without_route(
        &self,
        mut request: Box<ClientRequest>,
        lookup: RouteLookup,
        started: Instant,
    ) -> Response<GatewayBody> {
        let (method, raw_path) = (&request.parts.method, request.parts.uri.path());
        let series = unhandled_series(&self.table, &self.statistics, method, raw_path);
        let (query, trace) = (request.parts.uri.query(), request.trace.clone());
        let response = match lookup {
            RouteLookup::TrailingSlash => {
                let path = escape::decode(raw_path).unwrap_or(Cow::Borrowed(raw_path));
                let path = trailing_slash_target(&path, &request.parts.headers);
                redirect(method, &path, query)
            }
            RouteLookup::CorrectedPath(path) => redirect(method, &path, query),
            RouteLookup::MethodNotAllowed(methods) => {
                request.destination = RouteDestination::MethodNotAllowed;
                let mut response = self.dispatch(request).await;
                // Set `Allow` even if a service-level layer produced the response.
                if let Ok(allowed) = HeaderValue::from_str(&methods.join(", ")) {
                    response.headers_mut().insert(ALLOW, allowed);
                }
                response
            }
            RouteLookup::DotSegment => path_rejection(AmbiguousPathError::DotSegment),
            RouteLookup::Found(..) | RouteLookup::Wildcard(_) | RouteLookup::NotFound => {
                self.dispatch(request).await
            }
        };
        with_recorder(response, RequestRecorder::new(series, started, trace))
    }

    fn dispatch(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        match &self.service_layers {
            Some(service_layers) => service_layers.respond(request),
            None => self.dispatcher.respond(request),
        }
    }
}

impl Responder for RouteDispatcher {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let response = match &request.destination {
            RouteDestination::Route(index) => match self.routes.get(*index).map(|it| &it.handler) {
                Some(RouteHandler::Endpoint(endpoint)) => return endpoint.respond(request),
                Some(RouteHandler::Builtin(builtin)) => {
                    return builtin.respond(request, &self.version).boxed();
                }
                None => render::empty(StatusCode::NOT_FOUND),
            },
            RouteDestination::MethodNotAllowed => self.reject(
                StatusCode::METHOD_NOT_ALLOWED,
                "405 method not allowed",
                self.wrong_method.as_ref(),
            ),
            RouteDestination::NotFound => self.reject(
                StatusCode::NOT_FOUND,
                "404 page not found",
                self.not_found.as_ref(),
            ),
        };
        ready(response).boxed()
    }
}

impl RouteDispatcher {
    fn reject(
        &self,
        status: StatusCode,
        text: &'static str,
        body: Option<&LazyJson>,
    ) -> Response<GatewayBody> {
        let mut response = match body {
            Some(body) => render::json(status, body),
            None => render::text(status, text),
        };
        headers::add_krakend_headers(response.headers_mut(), &self.version, false);
        response
    }
}

fn path_rejection(error: AmbiguousPathError) -> Response<GatewayBody> {
    render::rejection(StatusCode::BAD_REQUEST, format!("error: {error}"))
}

/// Returns KrakenD's error message if a parameter must not be put into a backend's path: it is encoded twice, starts a query or
/// fragment, or is a dot segment.
fn parameter_error(value: &str) -> Option<String> {
    let encoded = || Some("error: encoded url params".to_owned());
    if value.contains(['?', '#']) || value == "." || value == ".." {
        return encoded();
    }
    match escape::decode(value) {
        Some(decoded) if decoded == value => None,
        Some(_) => encoded(),
        None => {
            let is_escape = |index: &usize| escape::decode(value.get(*index..index + 3)?).map(drop);
            let mut percent_signs = value.match_indices('%').map(|(index, _)| index);
            let invalid = percent_signs
                .find(|index| is_escape(index).is_none())
                .unwrap_or_default();
            let invalid: String = value[invalid..].chars().take(3).collect();
            Some(format!("error: invalid URL escape {invalid:?}"))
        }
    }
}
