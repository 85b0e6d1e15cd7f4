//! All that the service answers: around the router, behind CORS.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{HOST, USER_AGENT};
use http::{HeaderMap, Method, Response, StatusCode};
use hyper::body::Body as _;
use opentelemetry::metrics::BoundHistogram;
use opentelemetry::trace::{FutureExt as _, SpanKind, Status, TraceContextExt as _};
use opentelemetry::{Context, KeyValue};

use super::attributes::{self, METHOD, ROUTE, STAGE, STATUS};
use super::instruments::{Instruments, Known};
use super::options::{Options, Stage};
use super::trace::Tracing;
use crate::engine::{Body, NextResponder, Responder, Visit, decode};
use crate::header_values;

/// Who answered. An endpoint's own travels with its answer.
#[derive(Clone)]
pub struct Answering(Arc<Who>);

struct Who {
    /// `None` where no endpoint did.
    route: Option<String>,
    of_metrics: Vec<KeyValue>,
    of_traces: Vec<KeyValue>,
    known: Known<Series>,
}

struct Series {
    method: &'static str,
    status: StatusCode,
    durations: BoundHistogram<f64>,
    sizes: BoundHistogram<u64>,
}

impl Answering {
    /// With the attributes that an endpoint has of its own.
    pub fn new(route: Option<String>, own: Option<&Stage>) -> Self {
        let (mut of_metrics, mut of_traces) = (Vec::new(), Vec::new());
        if let Some(own) = own {
            of_metrics = attributes::authors(&own.metrics_static_attributes).collect();
            of_traces = attributes::authors(&own.traces_static_attributes).collect();
        }
        Answering(Arc::new(Who {
            route,
            of_metrics,
            of_traces,
            known: Known::default(),
        }))
    }

    /// An endpoint, whose answers say whose they are.
    pub fn around(self, next: NextResponder) -> NextResponder {
        Arc::new(Named { who: self, next })
    }

    fn route(&self, status: StatusCode) -> String {
        let of_status = || status.to_string().trim_end().to_owned();
        self.0.route.clone().unwrap_or_else(of_status)
    }
}

struct Named {
    who: Answering,
    next: NextResponder,
}

impl Responder for Named {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        let answer = self.next.respond(visit).map(|mut response| {
            response.extensions_mut().insert(self.who.clone());
            response
        });
        answer.boxed()
    }
}

pub struct Server {
    pub options: Arc<Options>,
    pub instruments: Option<Arc<Instruments>>,
    pub tracing: Option<Arc<Tracing>>,
    /// What no endpoint answered.
    pub nowhere: Answering,
    pub next: NextResponder,
}

impl Server {
    /// The trace that the client began, with a span of its own where these are wanted.
    fn start(&self, visit: &Visit, path: &str) -> Option<Context> {
        let (tracing, options) = (self.tracing.as_ref()?, &self.options.layers.global);
        let parent = match options.disable_propagation {
            true => Context::new(),
            false => tracing.extract(&visit.parts.headers),
        };
        if options.disable_traces {
            return Some(parent);
        }
        let attributes = || of_request(visit, options);
        let name = path.to_owned();
        Some(tracing.start(name, SpanKind::Server, &parent, attributes))
    }

    async fn answer(&self, visit: Box<Visit>, context: Option<Context>) -> Response<Body> {
        let method = known(&visit.parts.method);
        let started = Instant::now();
        let answer = self.next.respond(visit);
        let response = match context.clone() {
            Some(context) => answer.with_context(context).await,
            None => answer.await,
        };
        let who = response.extensions().get().unwrap_or(&self.nowhere);
        let (status, size) = (response.status(), response.body().size_hint().lower());
        if let Some(instruments) = &self.instruments {
            let series = self.series(instruments, who, method, status);
            series.durations.record(started.elapsed().as_secs_f64());
            series.sizes.record(size);
        }
        if let Some(context) = context.filter(|_| !self.options.layers.global.disable_traces) {
            self.end(&context, who, &response, size);
        }
        response
    }

    fn series(
        &self,
        instruments: &Instruments,
        who: &Answering,
        method: &'static str,
        status: StatusCode,
    ) -> Arc<Series> {
        let is_it = |series: &Series| series.status == status && series.method == method;
        who.0.known.get(is_it, || {
            let general = &self.options.layers.global.metrics_static_attributes;
            let own = [
                KeyValue::new(METHOD, method),
                KeyValue::new("url.scheme", "http"),
                KeyValue::new(ROUTE, who.route(status)),
                KeyValue::new(STATUS, i64::from(status.as_u16())),
            ];
            let authors = attributes::authors(general).chain(who.0.of_metrics.iter().cloned());
            let all = attributes::set(authors.chain(own));
            Series {
                method,
                status,
                durations: instruments.server_duration.bind(&all),
                sizes: instruments.server_size.bind(&all),
            }
        })
    }

    fn end(&self, context: &Context, who: &Answering, response: &Response<Body>, size: u64) {
        let span = context.span();
        if !span.is_recording() {
            return;
        }
        let (status, options) = (response.status(), &self.options.layers.global);
        span.set_attributes([
            KeyValue::new(ROUTE, who.route(status)),
            KeyValue::new(STATUS, i64::from(status.as_u16())),
            KeyValue::new("http.response.body.size", size as i64),
        ]);
        span.set_attributes(who.0.of_traces.iter().cloned());
        if options.report_headers {
            let (headers, skipped) = (response.headers(), &options.skip_headers);
            span.set_attributes(attributes::headers("response", headers, skipped));
        }
        span.set_status(Status::Ok);
        span.end();
    }
}

impl Responder for Server {
    fn respond(&self, visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        let context = {
            let path = decode(visit.parts.uri.path()).unwrap_or_default();
            let is_told = !self.options.skips(&path);
            is_told.then(|| self.start(&visit, &path))
        };
        match context {
            Some(context) => self.answer(visit, context).boxed(),
            None => self.next.respond(visit),
        }
    }
}

fn of_request(visit: &Visit, options: &Stage) -> Vec<KeyValue> {
    let parts = &visit.parts;
    let size = hyper::body::Body::size_hint(&visit.body).exact();
    let url = parts.uri.path_and_query().map(ToString::to_string);
    let mut all = common(&parts.method, url.unwrap_or_default(), &parts.headers, size);
    let host = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| parts.uri.authority().map(|it| it.as_str()));
    all.push(KeyValue::new(
        "server.address",
        host.unwrap_or_default().to_owned(),
    ));
    all.push(KeyValue::new("client.address", visit.client.to_string()));
    all.push(KeyValue::new(STAGE, "global"));
    all.extend(attributes::authors(&options.traces_static_attributes));
    if options.report_headers {
        let skipped = &options.skip_headers;
        all.extend(attributes::headers("request", &parts.headers, skipped));
    }
    all
}

/// What requests of clients and requests to backends have in common.
pub fn common(
    method: &Method,
    url: String,
    headers: &HeaderMap,
    size: Option<u64>,
) -> Vec<KeyValue> {
    let agent = headers.get(USER_AGENT).map(header_values::text);
    let agent = agent.filter(|agent| !agent.is_empty());
    let own = [
        Some(KeyValue::new("url.full", url)),
        Some(KeyValue::new(METHOD, method.to_string())),
        size.map(|size| KeyValue::new("http.request.body.size", size as i64)),
        agent.map(|agent| KeyValue::new("user_agent.original", agent.into_owned())),
    ];
    own.into_iter().flatten().collect()
}

/// Clients make up methods as they like.
fn known(method: &Method) -> &'static str {
    match *method {
        Method::CONNECT => "CONNECT",
        Method::DELETE => "DELETE",
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::OPTIONS => "OPTIONS",
        Method::PATCH => "PATCH",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::TRACE => "TRACE",
        _ => "_OTHER",
    }
}
