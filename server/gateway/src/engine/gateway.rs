//! One configuration, ready to serve: what stands in front of its routes, and what the router answers by itself.

use std::borrow::Cow;
use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::header::{ALLOW, HeaderMap, HeaderValue};
use http::{Method, Response, StatusCode};

use super::body::Body;
use super::client::HttpClient;
use super::exchange::{Destination, NextResponder, Responder, Visit};
use super::failover::HostPool;
use super::headers::VersionHeaders;
use super::own::{self, Kind};
use super::route::{Lookup, RouteTable};
use super::wildcards::REST;
use super::{ApplyError, Shared, counted, escape, gzip, headers, pipeline, render};
use crate::config::{CATCH_ALL, ServiceConfig};
use crate::header_values;
use crate::json::Json;
use crate::layers::{
    self, Log, Meters, Place, RetainedStates, Unlogged, qos_http_cache::SharedCaches,
};
use crate::statistics::{EndpointSeries, RequestRecorder, Statistics};

/// A configuration, ready to serve.
pub struct Gateway {
    pub config: Arc<ServiceConfig>,
    pub table: Arc<RouteTable>,
    pub log: Arc<Log>,
    pub meters: Meters,
    /// For its backends.
    client: HttpClient,
    states: RetainedStates,
    statistics: Arc<Statistics>,
    /// The router, with what stands in front of it.
    entry: NextResponder,
}

/// Finds the route of a request.
struct RequestRouter {
    config: Arc<ServiceConfig>,
    table: Arc<RouteTable>,
    statistics: Arc<Statistics>,
    draining: Arc<AtomicBool>,
    routes: Arc<Routes>,
    /// The routes with the layers of the service around them, where it has any. Redirects and the health path have none.
    guarded: Option<NextResponder>,
}

/// What a request gets to once its route is known.
struct Routes {
    /// By the table's indexes.
    routes: Vec<Route>,
    version: VersionHeaders,
    /// For 404 and 405 (`error_body`).
    not_found: Option<Json>,
    wrong_method: Option<Json>,
}

struct Route {
    answers: Answers,
    /// `None` for the catch-all, which has one for each method.
    series: Option<Arc<EndpointSeries>>,
}

enum Answers {
    Endpoint(NextResponder),
    Own(Kind),
}

impl Gateway {
    /// Takes over the connections of `previous` where both call backends alike.
    pub fn new(
        config: Arc<ServiceConfig>,
        shared: &Shared,
        previous: Option<&Gateway>,
    ) -> Result<Self, ApplyError> {
        if !config.unsupported.is_empty() {
            return Err(ApplyError::Unsupported(config.unsupported.clone()));
        }
        let (first, last) = own::of(&config);
        let table = Arc::new(RouteTable::with(&config, &first, &last));
        table.is_complete().map_err(ApplyError::RouteCollision)?;
        let statistics = &shared.statistics;
        let (log, meters) = match shared.is_beside {
            true => (Arc::new(Log::none()), Meters::default()),
            false => {
                let log = Arc::new(Log::new(&config.extra));
                let meters = Meters::new(&config, &log);
                (log, meters)
            }
        };
        let client = HttpClient::new(&config.transport, previous.map(|it| &it.client));
        if previous.is_some_and(|it| !hosts_of(&it.config).is_subset(&hosts_of(&config))) {
            client.close_idle_connections();
        }
        let is_restart = |it: &&Gateway| Arc::ptr_eq(&it.config, &config);
        let states =
            RetainedStates::after(previous.filter(|it| !is_restart(it)).map(|it| &it.states));
        let caches = SharedCaches::of(&config, &states);
        let place = Place {
            states: &states,
            caches: &caches,
            service: &config,
            endpoint: None,
            backend: None,
            client: &client,
            statistics,
            key_sets: &shared.key_sets,
            revocations: &shared.revocations,
            log: &log,
            meters: &meters,
        };
        let endpoints = config.endpoints.iter().map(|endpoint| {
            let refuse = |reason| ApplyError::Backend {
                endpoint: format!("{} {}", endpoint.method, endpoint.endpoint),
                reason,
            };
            Ok::<_, ApplyError>(Route {
                answers: Answers::Endpoint(pipeline::endpoint(endpoint, &place).map_err(refuse)?),
                series: (!endpoint.is_catch_all())
                    .then(|| statistics.endpoint(&endpoint.endpoint, &endpoint.method)),
            })
        });
        let own = first.into_iter().chain(last).map(|own| {
            Ok(Route {
                answers: Answers::Own(own.kind),
                series: Some(statistics.endpoint(&own.path, own.method)),
            })
        });
        let router = &config.router;
        let routes = Arc::new(Routes {
            routes: endpoints.chain(own).collect::<Result<_, _>>()?,
            version: VersionHeaders::of(&config),
            not_found: router.not_found.as_ref().map(Json::of),
            wrong_method: router.wrong_method.as_ref().map(Json::of),
        });
        let guarded = match layers::are_asked_for(layers::SERVICE, &config.extra) {
            true => {
                let guarded = layers::wrap(layers::SERVICE, &config.extra, routes.clone(), &place);
                Some(guarded.map_err(ApplyError::Service)?)
            }
            false => None,
        };
        let router = Arc::new(RequestRouter {
            config: config.clone(),
            table: table.clone(),
            statistics: statistics.clone(),
            draining: shared.draining.clone(),
            routes,
            guarded,
        });
        let entry = layers::wrap(layers::ENTRY, &config.extra, router, &place)
            .map_err(ApplyError::Service)?;
        let entry = gzip::wrap(config.router.gzip, entry);
        Ok(Gateway {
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

    /// Answers one request.
    pub async fn handle(&self, mut visit: Box<Visit>, peer: SocketAddr) -> Response<Body> {
        let started = Instant::now();
        let (method, uri) = (visit.parts.method.clone(), visit.parts.uri.clone());
        let response = match escape::decode(uri.path()) {
            // About the server and no resource of it (RFC 9110, 9.3.7).
            Some(_) if method == Method::OPTIONS && uri.path() == "*" => {
                render::empty(StatusCode::OK)
            }
            Some(_) => {
                // First, or `Connection: X-Forwarded-For` would hide a client behind its balancer.
                visit.client = self.config.router.client_ip.of(&visit.parts.headers, peer);
                headers::remove_connection_options(&mut visit.parts.headers);
                self.entry.respond(visit).await
            }
            None => render::refusal(StatusCode::BAD_REQUEST, "400 Bad Request"),
        };
        let mut response = match response.body().is_counted() {
            true => response,
            // A layer before the router has responded.
            false => {
                let series = series_of(&self.table, &self.statistics, &method, uri.path());
                counted(response, RequestRecorder::new(series, started))
            }
        };
        let write_timeout = self.config.write_timeout;
        let is_event_stream =
            response.body().is_open_ended() && header_values::is_event_stream(response.headers());
        let body = response.body_mut();
        body.begin_sending(&method, is_event_stream, write_timeout);
        response
    }
}

fn hosts_of(config: &ServiceConfig) -> HashSet<&String> {
    let backends = config.endpoints.iter().flat_map(|it| &it.backends);
    backends.flat_map(|it| &it.hosts).collect()
}

/// For a request that no endpoint has handled.
fn series_of(
    table: &RouteTable,
    statistics: &Statistics,
    method: &Method,
    path: &str,
) -> Arc<EndpointSeries> {
    let method = method.as_str();
    match table.counted_endpoint(method, path) {
        Some(endpoint) => statistics.endpoint(endpoint, method),
        None => statistics.endpoint(&statistics.unrouted(method, path), method),
    }
}

impl Responder for RequestRouter {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        self.answer(visit).boxed()
    }
}

impl RequestRouter {
    async fn answer(&self, mut visit: Box<Visit>) -> Response<Body> {
        let started = Instant::now();
        let method = &visit.parts.method;
        let sent = visit.parts.uri.path();
        let found = match self.table.lookup(method.as_str(), sent) {
            Lookup::Found(index, params) => Ok((index, params, None)),
            Lookup::Wildcard(it) => Ok((it.index, it.params, Some(it.rest))),
            other => Err(other),
        };
        let (index, params, rest) = match found {
            Ok(found) => found,
            Err(other) => return Box::pin(self.respond_without_route(visit, other, started)).await,
        };
        let Some(route) = self.routes.routes.get(index) else {
            return render::empty(StatusCode::NOT_FOUND);
        };
        if let Answers::Own(Kind::Health) = route.answers {
            return own::health(self.draining.load(Ordering::Relaxed));
        }
        let series = match &route.series {
            Some(series) => series.clone(),
            None => self.statistics.endpoint(CATCH_ALL, method.as_str()),
        };
        let recorder = RequestRecorder::new(series, started);
        let checked = params
            .iter()
            .filter(|_| self.config.router.checks_parameters);
        if let Some(flaw) = checked.filter_map(|(_, value)| flaw(value)).next() {
            return counted(render::refusal(StatusCode::BAD_REQUEST, flaw), recorder);
        }
        visit.params = params;
        visit.params.extend(rest.map(|it| (REST.to_owned(), it)));
        visit.destination = Destination::Route(index);
        counted(self.go(visit).await, recorder)
    }

    async fn respond_without_route(
        &self,
        mut visit: Box<Visit>,
        found: Lookup,
        started: Instant,
    ) -> Response<Body> {
        let (method, sent) = (&visit.parts.method, visit.parts.uri.path());
        let series = series_of(&self.table, &self.statistics, method, sent);
        let query = visit.parts.uri.query();
        let response = match found {
            Lookup::TrailingSlash => {
                let path = escape::decode(sent).unwrap_or(Cow::Borrowed(sent));
                let path = with_other_end(&path, &visit.parts.headers);
                redirect(method, &path, query)
            }
            Lookup::Fixed(path) => redirect(method, &path, query),
            Lookup::OtherMethods(methods) => {
                visit.destination = Destination::OtherMethod;
                let mut response = self.go(visit).await;
                // Also where a guard answered.
                if let Ok(allowed) = HeaderValue::from_str(&methods.join(", ")) {
                    response.headers_mut().insert(ALLOW, allowed);
                }
                response
            }
            Lookup::DotSegment => render::refusal(
                StatusCode::BAD_REQUEST,
                "error: the path has a . or .. segment",
            ),
            Lookup::Found(..) | Lookup::Wildcard(_) | Lookup::Nothing => self.go(visit).await,
        };
        counted(response, RequestRecorder::new(series, started))
    }

    fn go(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        match &self.guarded {
            Some(guarded) => guarded.respond(visit),
            None => self.routes.respond(visit),
        }
    }
}

impl Responder for Routes {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        let refused = match &visit.destination {
            Destination::Route(index) => match self.routes.get(*index).map(|it| &it.answers) {
                Some(Answers::Endpoint(endpoint)) => return endpoint.respond(visit),
                Some(Answers::Own(own)) => return own.answer(visit, &self.version).boxed(),
                None => render::empty(StatusCode::NOT_FOUND),
            },
            Destination::OtherMethod => {
                let refusal = (StatusCode::METHOD_NOT_ALLOWED, "405 method not allowed");
                self.refuse(refusal, self.wrong_method.as_ref())
            }
            Destination::Nothing => {
                let refusal = (StatusCode::NOT_FOUND, "404 page not found");
                self.refuse(refusal, self.not_found.as_ref())
            }
        };
        ready(refused).boxed()
    }
}

impl Routes {
    fn refuse(
        &self,
        (status, text): (StatusCode, &'static str),
        body: Option<&Json>,
    ) -> Response<Body> {
        let mut response = match body {
            Some(body) => render::json(status, body),
            None => render::text(status, text),
        };
        headers::mark(response.headers_mut(), &self.version, false);
        response
    }
}

/// Why a parameter cannot be put into a backend's path: it is encoded twice, begins a query, or leads a step up. In KrakenD's words.
fn flaw(value: &str) -> Option<String> {
    let encoded = || Some("error: encoded url params".to_owned());
    if value.contains(['?', '#']) || value == "." || value == ".." {
        return encoded();
    }
    match escape::decode(value) {
        Some(decoded) if decoded == value => None,
        Some(_) => encoded(),
        None => {
            let is_escape = |at: &usize| escape::decode(value.get(*at..at + 3)?).map(drop);
            let mut signs = value.match_indices('%').map(|(at, _)| at);
            let broken = signs.find(|at| is_escape(at).is_none()).unwrap_or_default();
            let broken: String = value[broken..].chars().take(3).collect();
            Some(format!("error: invalid URL escape {broken:?}"))
        }
    }
}

/// Where a path leads that lacks the slash at its end, or has one too many. Proxies say what they took off its beginning.
fn with_other_end(path: &str, headers: &HeaderMap) -> String {
    let prefix = header_values::first_text(headers, "x-forwarded-prefix");
    let is_plain = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '/' | '-');
    let prefix: String = prefix.chars().filter(is_plain).collect();
    match path.strip_suffix('/') {
        Some(shorter) => format!("{prefix}{shorter}"),
        None => format!("{prefix}{path}/"),
    }
}

fn redirect(method: &Method, path: &str, query: Option<&str>) -> Response<Body> {
    let status = match *method {
        Method::GET => StatusCode::MOVED_PERMANENTLY,
        _ => StatusCode::TEMPORARY_REDIRECT,
    };
    // Cleaned, because two slashes at the beginning would name another host.
    let mut location = String::with_capacity(path.len() + 16);
    escape::push_path(&mut location, &escape::clean(path));
    if let Some(query) = query {
        location.push('?');
        location.push_str(query);
    }
    let mut response = match HeaderValue::from_str(&location) {
        Ok(location) => render::redirect(status, location, method),
        Err(_) => render::empty(StatusCode::NOT_FOUND),
    };
    response.extensions_mut().insert(Unlogged);
    response
}
