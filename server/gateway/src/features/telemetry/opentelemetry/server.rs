//! Server metrics and spans for all of the service's requests. The layer wraps the router and sits behind CORS.

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{HOST, USER_AGENT};
use http::{HeaderMap, Method, Response, StatusCode};
use hyper::body::Body as _;
use krakend_routing::escape::decode;
use opentelemetry::metrics::BoundHistogram;
use opentelemetry::trace::{FutureExt as _, SpanKind, Status, TraceContextExt as _};
use opentelemetry::{Context, KeyValue};

use super::attributes::{self, METHOD, ROUTE, STAGE, STATUS};
use super::instruments::{OtelInstruments, SeriesCache};
use super::options::{OtelOptions, OtelStageOptions};
use super::trace::RequestTracer;
use crate::exchange::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::features::auth::api_keys::QueryRedactor;
use crate::protocol::header_values;

/// A response extension that identifies the endpoint which produced the response.
#[derive(Clone)]
pub struct RouteTag(Arc<RouteTelemetry>);

struct RouteTelemetry {
    /// The endpoint's route, or `None` for responses that came from no endpoint.
    route: Option<String>,
    metric_attributes: Vec<KeyValue>,
    span_attributes: Vec<KeyValue>,
    series_cache: SeriesCache<HttpServerSeries>,
}

struct HttpServerSeries {
    method: &'static str,
    status: StatusCode,
    durations: BoundHistogram<f64>,
    sizes: BoundHistogram<u64>,
}

impl RouteTag {
    /// Creates the tag for a route, with the static attributes from the endpoint's overrides.
    pub fn new(route: Option<String>, overrides: Option<&OtelStageOptions>) -> Self {
        let (mut metric_attributes, mut span_attributes) = (Vec::new(), Vec::new());
        if let Some(overrides) = overrides {
            metric_attributes =
                attributes::from_config(&overrides.metrics_static_attributes).collect();
            span_attributes =
                attributes::from_config(&overrides.traces_static_attributes).collect();
        }
        RouteTag(Arc::new(RouteTelemetry {
            route,
            metric_attributes,
            span_attributes,
            series_cache: SeriesCache::default(),
        }))
    }

    /// Wraps an endpoint, so that its responses carry this tag.
    pub fn wrap(self, next: NextResponder) -> NextResponder {
        Arc::new(RouteTagLayer { tag: self, next })
    }

    fn route(&self, status: StatusCode) -> String {
        let status_text = || status.to_string().trim_end().to_owned();
        self.0.route.clone().unwrap_or_else(status_text)
    }
}

struct RouteTagLayer {
    tag: RouteTag,
    next: NextResponder,
}

impl Responder for RouteTagLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let future = self.next.respond(request).map(|mut response| {
            response.extensions_mut().insert(self.tag.clone());
            response
        });
        future.boxed()
    }
}

pub struct ServerTelemetryLayer {
    pub options: Arc<OtelOptions>,
    pub instruments: Option<Arc<OtelInstruments>>,
    pub tracing: Option<Arc<RequestTracer>>,
    /// The tag for responses that came from no endpoint.
    pub unrouted: RouteTag,
    /// The headers and query parameters with API keys, which no span reports.
    pub key_headers: Vec<String>,
    pub key_redactor: QueryRedactor,
    pub next: NextResponder,
}

impl ServerTelemetryLayer {
    /// Extracts the client's trace context, and starts a server span in it unless traces are disabled.
    fn start_span(&self, request: &ClientRequest, path: &str) -> Option<Context> {
        let (tracing, options) = (self.tracing.as_ref()?, &self.options.layers.global);
        let parent = if options.disable_propagation {
            Context::new()
        } else {
            tracing.extract(&request.parts.headers)
        };
        if options.disable_traces {
            return Some(parent);
        }
        let attributes = || request_attributes(request, self);
        let name = path.to_owned();
        let context = tracing.start(name, SpanKind::Server, &parent, attributes);
        if let Some(trace) = &request.trace
            && context.span().is_recording()
        {
            let id = context.span().span_context().trace_id();
            trace.set_trace_id(u128::from_be_bytes(id.to_bytes()));
        }
        Some(context)
    }

    async fn observe(
        &self,
        request: Box<ClientRequest>,
        context: Option<Context>,
    ) -> Response<GatewayBody> {
        let method = method_label(&request.parts.method);
        let started = Instant::now();
        let future = self.next.respond(request);
        let response = match context.clone() {
            Some(context) => future.with_context(context).await,
            None => future.await,
        };
        let tag = response.extensions().get().unwrap_or(&self.unrouted);
        let (status, size) = (response.status(), response.body().size_hint().lower());
        if let Some(instruments) = &self.instruments {
            let series = self.series(instruments, tag, method, status);
            series.durations.record(started.elapsed().as_secs_f64());
            series.sizes.record(size);
        }
        if let Some(context) = context.filter(|_| !self.options.layers.global.disable_traces) {
            self.end_span(&context, tag, &response, size);
        }
        response
    }

    fn series(
        &self,
        instruments: &OtelInstruments,
        tag: &RouteTag,
        method: &'static str,
        status: StatusCode,
    ) -> Arc<HttpServerSeries> {
        let is_match =
            |series: &HttpServerSeries| series.status == status && series.method == method;
        tag.0.series_cache.get_or_insert(is_match, || {
            let general = &self.options.layers.global.metrics_static_attributes;
            let standard = [
                KeyValue::new(METHOD, method),
                KeyValue::new("url.scheme", "http"),
                KeyValue::new(ROUTE, tag.route(status)),
                KeyValue::new(STATUS, i64::from(status.as_u16())),
            ];
            let configured =
                attributes::from_config(general).chain(tag.0.metric_attributes.iter().cloned());
            let all = attributes::normalize(configured.chain(standard));
            HttpServerSeries {
                method,
                status,
                durations: instruments.server_duration.bind(&all),
                sizes: instruments.server_size.bind(&all),
            }
        })
    }

    fn end_span(
        &self,
        context: &Context,
        tag: &RouteTag,
        response: &Response<GatewayBody>,
        size: u64,
    ) {
        let span = context.span();
        if !span.is_recording() {
            return;
        }
        let (status, options) = (response.status(), &self.options.layers.global);
        span.set_attributes([
            KeyValue::new(ROUTE, tag.route(status)),
            KeyValue::new(STATUS, i64::from(status.as_u16())),
            KeyValue::new("http.response.body.size", size as i64),
        ]);
        span.set_attributes(tag.0.span_attributes.iter().cloned());
        if options.report_headers {
            let mut skipped = options.skip_headers.clone();
            // A redirect repeats the query, which may have a key.
            skipped.extend((!self.key_redactor.is_empty()).then(|| "location".into()));
            span.set_attributes(attributes::headers(
                "response",
                response.headers(),
                &skipped,
            ));
        }
        span.set_status(Status::Ok);
        span.end();
    }
}

impl Responder for ServerTelemetryLayer {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let context = {
            let path = decode(request.parts.uri.path()).unwrap_or_default();
            let is_instrumented = !self.options.skips(&path);
            is_instrumented.then(|| self.start_span(&request, &path))
        };
        match context {
            Some(context) => self.observe(request, context).boxed(),
            None => self.next.respond(request),
        }
    }
}

fn request_attributes(request: &ClientRequest, layer: &ServerTelemetryLayer) -> Vec<KeyValue> {
    let (parts, options) = (&request.parts, &layer.options.layers.global);
    let size = hyper::body::Body::size_hint(&request.body).exact();
    let url = parts
        .uri
        .path_and_query()
        .map(|target| match target.query() {
            Some(query) => format!("{}?{}", target.path(), layer.key_redactor.redact(query)),
            None => target.to_string(),
        });
    let mut all = common_attributes(&parts.method, url.unwrap_or_default(), &parts.headers, size);
    let host = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| parts.uri.authority().map(|it| it.as_str()));
    all.push(KeyValue::new(
        "server.address",
        host.unwrap_or_default().to_owned(),
    ));
    all.push(KeyValue::new(
        "client.address",
        request.client_ip.to_string(),
    ));
    all.push(KeyValue::new(STAGE, "global"));
    all.extend(attributes::from_config(&options.traces_static_attributes));
    if options.report_headers {
        let skipped = &[&options.skip_headers[..], &layer.key_headers].concat();
        all.extend(attributes::headers("request", &parts.headers, skipped));
    }
    all
}

/// The span attributes that client requests and backend requests have in common.
pub fn common_attributes(
    method: &Method,
    url: String,
    headers: &HeaderMap,
    size: Option<u64>,
) -> Vec<KeyValue> {
    let agent = headers.get(USER_AGENT).map(header_values::text);
    let agent = agent.filter(|agent| !agent.is_empty());
    let standard = [
        Some(KeyValue::new("url.full", url)),
        Some(KeyValue::new(METHOD, method.to_string())),
        size.map(|size| KeyValue::new("http.request.body.size", size as i64)),
        agent.map(|agent| KeyValue::new("user_agent.original", agent.into_owned())),
    ];
    standard.into_iter().flatten().collect()
}

/// Maps non-standard methods to `_OTHER`, because clients can send arbitrary methods and each would create a series.
fn method_label(method: &Method) -> &'static str {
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
