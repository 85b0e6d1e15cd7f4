//! Finds the route of a request and admits it, or sends the router's own responses such as redirects and 404.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::header::{ALLOW, HeaderValue};
use http::{Method, Response, StatusCode, Version};
use krakend_routing::{REST_PARAM, RouteLookup, Router, escape};

use super::path_guard::PathGuard;
use super::redirects::{redirect, trailing_slash_target};
use super::{builtin_routes, with_recorder};
use crate::base::json::LazyJson;
use crate::config::{BuiltinHandler, CATCH_ALL, ServiceConfig};
use crate::exchange::encoding::render;
use crate::exchange::headers::{self, VersionHeaders};
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder, RouteDestination};
use crate::monitoring::inputs::InputSampler;
use crate::monitoring::statistics::{EndpointSeries, GatewayStatistics, RequestRecorder};
use crate::protocol::canonical_path::AmbiguousPathError;
use crate::protocol::upgrade::OnUpgrade;
use crate::upstream::admission::{AdmittedRequest, EndpointAdmission, ShedError};

/// Finds the route of a request.
pub struct RequestRouter {
    pub config: Arc<ServiceConfig>,
    pub table: Arc<Router>,
    pub path_guard: Option<PathGuard>,
    pub statistics: Arc<GatewayStatistics>,
    pub draining: Arc<AtomicBool>,
    pub dispatcher: Arc<RouteDispatcher>,
    /// The dispatcher wrapped in the service-level layers, if any are configured. Redirects and the health path bypass them.
    pub service_layers: Option<NextResponder>,
}

/// Passes a routed request to its handler, or responds with 404 or 405.
pub struct RouteDispatcher {
    /// The routes, with the same indexes as in the [`Router`].
    pub routes: Vec<Route>,
    pub version: VersionHeaders,
    /// The custom response bodies for 404 and 405 (`error_body`).
    pub not_found: Option<LazyJson>,
    pub wrong_method: Option<LazyJson>,
}

pub struct Route {
    pub handler: RouteHandler,
    /// The route's statistics. `None` for the catch-all, which has a series for each method.
    pub series: Option<Arc<EndpointSeries>>,
    /// `None` for a built-in route.
    pub admission: Option<EndpointAdmission>,
    pub inputs: Option<InputSampler>,
}

pub enum RouteHandler {
    Endpoint(NextResponder),
    Builtin(BuiltinHandler),
}

/// The statistics series for a request that no endpoint has handled.
pub fn unhandled_series(
    table: &Router,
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
        if let Some(inputs) = &route.inputs {
            let sampler = self.statistics.sampler();
            recorder.set_inputs(inputs.sample(sampler, &request.parts, request.client_ip));
        }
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
        let Some(admission) = &route.admission else {
            return with_recorder(self.dispatch(request).await, recorder);
        };
        let response = match admission.admit(&request.parts, &mut recorder) {
            Ok(admitted) => hold_until_end(admitted.scope(self.dispatch(request)).await, admitted),
            Err(error) => shed_response(error, request.parts.version),
        };
        with_recorder(response, recorder)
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

/// Counts the request until its response has been sent, or its WebSocket has closed.
fn hold_until_end(
    mut response: Response<GatewayBody>,
    admitted: AdmittedRequest,
) -> Response<GatewayBody> {
    if response.status() == StatusCode::SWITCHING_PROTOCOLS
        && let Some(upgrade) = response.extensions().get::<OnUpgrade>()
    {
        upgrade.hold(admitted);
    } else {
        response.body_mut().set_admitted(admitted);
    }
    response
}

#[cold]
fn shed_response(error: ShedError, version: Version) -> Response<GatewayBody> {
    let mut response = render::rejection(StatusCode::SERVICE_UNAVAILABLE, error.to_string());
    error.add_headers(response.headers_mut(), version);
    response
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
