//! Metrics and spans for HTTP requests to a backend: the request, the response head, and the reading of the body.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use http::header::HeaderMap;
use http::{Method, Response, StatusCode, Uri};
use opentelemetry::metrics::{BoundCounter, BoundHistogram};
use opentelemetry::trace::{SpanKind, Status, TraceContextExt as _};
use opentelemetry::{Context, KeyValue};

use super::attributes::{self, STAGE, STATUS};
use super::body_read::{BodyReadObserver, BodyReadSeries};
use super::instruments::{OtelInstruments, RequestSizeInstrument, SeriesCache};
use super::options::BackendTelemetrySelection;
use super::server::common_attributes;
use super::trace::RequestTracer;
use crate::upstream::client::call_context::{BackendCallContext, ConnectionTimings};
use crate::upstream::client::{BackendBody, BackendCallError};

/// The instrumentation of HTTP requests to one backend.
pub struct HttpClientTelemetry {
    /// The backend's URL pattern.
    pub name: String,
    pub metrics: Option<HttpClientMetrics>,
    pub traces: Option<HttpClientTracing>,
}

pub struct HttpClientMetrics {
    pub instruments: Arc<OtelInstruments>,
    pub attributes: Vec<KeyValue>,
    pub options: BackendTelemetrySelection,
    pub series_cache: SeriesCache<HttpClientSeries>,
    /// The series for bodies that were read completely, and for those that were cut short.
    pub body_read_series: [OnceLock<BodyReadSeries>; 2],
}

pub struct HttpClientTracing {
    pub tracing: Arc<RequestTracer>,
    pub propagates_unsampled: bool,
    pub attributes: Vec<KeyValue>,
    pub options: BackendTelemetrySelection,
}

/// The series for one host and response status, which is 0 if there was no response. Instruments that may never be used are bound
/// lazily.
pub struct HttpClientSeries {
    status: u16,
    host: String,
    has_port: bool,
    attributes: Vec<KeyValue>,
    started: Option<BoundCounter<u64>>,
    durations: BoundHistogram<f64>,
    /// The durations of connecting, of the DNS lookup and of the TLS handshake.
    connection_timings: Option<[BoundHistogram<f64>; 3]>,
    request_sum: OnceLock<BoundCounter<u64>>,
    request_sizes: OnceLock<BoundHistogram<u64>>,
    response_sizes: OnceLock<BoundHistogram<u64>>,
    unknown_size: OnceLock<BoundCounter<u64>>,
    failed: OnceLock<BoundCounter<u64>>,
    timed_out: OnceLock<BoundCounter<u64>>,
    canceled: OnceLock<BoundCounter<u64>>,
}

/// How an HTTP request to a backend ended.
#[derive(Clone, Copy, Debug)]
enum RequestOutcome {
    /// A response arrived, with this status and declared body length.
    Responded(StatusCode, Option<u64>),
    Failed,
    TimedOut,
    /// The caller dropped the request before its deadline.
    Canceled,
}

/// Tracks an in-flight backend request, and records its outcome when it ends or is dropped.
pub struct InstrumentedRequest {
    telemetry: Arc<HttpClientTelemetry>,
    url: Uri,
    is_head: bool,
    size: Option<u64>,
    started: Instant,
    call: Option<Arc<BackendCallContext>>,
    /// The context of the request's span, or `None` if the trace is not sampled.
    context: Option<Context>,
    is_finished: bool,
}

impl HttpClientTelemetry {
    /// Starts tracking a request, and injects the trace context into its headers. `size` is the body's size, if known.
    pub fn begin(
        self: &Arc<Self>,
        method: &Method,
        url: &Uri,
        headers: &mut HeaderMap,
        size: Option<u64>,
    ) -> InstrumentedRequest {
        let traces = self.traces.as_ref();
        InstrumentedRequest {
            context: traces.and_then(|it| it.start(&self.name, method, url, headers, size)),
            telemetry: self.clone(),
            url: url.clone(),
            is_head: method == Method::HEAD,
            size,
            call: BackendCallContext::current(),
            started: Instant::now(),
            is_finished: false,
        }
    }
}

impl HttpClientTracing {
    fn start(
        &self,
        name: &str,
        method: &Method,
        url: &Uri,
        headers: &mut HeaderMap,
        size: Option<u64>,
    ) -> Option<Context> {
        let attributes = || {
            let mut all = self.attributes.clone();
            all.extend(common_attributes(method, url.to_string(), headers, size));
            let address = url.authority().map(|it| it.as_str().to_owned());
            all.push(KeyValue::new("server.address", address.unwrap_or_default()));
            all.push(KeyValue::new(STAGE, "backend-request"));
            if self.options.report_headers {
                let skipped = &self.options.skip_headers;
                all.extend(attributes::headers("request", headers, skipped));
            }
            all
        };
        let (kind, parent) = (SpanKind::Client, Context::current());
        let context = self
            .tracing
            .start(name.to_owned(), kind, &parent, attributes);
        let is_recording = context.span().is_recording();
        if is_recording || self.propagates_unsampled {
            self.tracing.inject(&context, headers);
        }
        is_recording.then_some(context)
    }

    fn end(
        &self,
        context: &Context,
        response: &Response<BackendBody>,
        duration: Duration,
        timings: ConnectionTimings,
    ) {
        let span = context.span();
        let duration = duration.as_secs_f64();
        let length = body_length(response).map_or(-1, |length| length as i64);
        span.set_attributes([
            KeyValue::new(STATUS, i64::from(response.status().as_u16())),
            KeyValue::new("http.response.body.size", length),
            KeyValue::new("response-duration", duration),
        ]);
        if self.options.report_headers {
            let skipped = &self.options.skip_headers;
            span.set_attributes(attributes::headers("response", response.headers(), skipped));
        }
        if self.options.detailed_connection {
            span.set_attributes([
                KeyValue::new("get-conn-duration", timings.connect.as_secs_f64()),
                KeyValue::new("dns-duration", timings.dns.as_secs_f64()),
                KeyValue::new("tls-duration", timings.tls.as_secs_f64()),
            ]);
            span.add_event("first-byte-time", Vec::new());
        }
        span.set_status(Status::Ok);
        span.end();
    }
}

fn body_length(response: &Response<BackendBody>) -> Option<u64> {
    hyper::body::Body::size_hint(response.body()).exact()
}

impl InstrumentedRequest {
    /// Records the arrival of the response head. With `read_payload`, the returned body also records when it has been read.
    pub fn on_response(mut self, response: Response<BackendBody>) -> Response<BackendBody> {
        let (duration, timings) = self.end(RequestOutcome::Responded(
            response.status(),
            body_length(&response),
        ));
        if let (Some(traces), Some(context)) = (&self.telemetry.traces, &self.context) {
            traces.end(context, &response, duration, timings);
        }
        let (metrics, traces) = (
            self.telemetry.metrics.as_ref(),
            self.telemetry.traces.as_ref(),
        );
        let is_measured = metrics.is_some_and(|it| it.options.read_payload);
        let is_traced = traces.is_some_and(|it| it.options.read_payload);
        if !is_measured && !is_traced {
            return response;
        }
        let context = self.context.clone().filter(|_| is_traced);
        let observer = BodyReadObserver::new(self.telemetry.clone(), context, is_measured);
        response.map(|body| body.observed(Box::new(observer)))
    }

    pub fn on_error(mut self, error: &BackendCallError) {
        self.end(RequestOutcome::Failed);
        if let Some(context) = &self.context {
            context.span().record_error(error);
            context.span().set_status(Status::error(error.to_string()));
            context.span().end();
        }
    }

    fn end(&mut self, end: RequestOutcome) -> (Duration, ConnectionTimings) {
        self.is_finished = true;
        let timings = self.call.as_ref().map(|it| it.take_timings());
        let (duration, timings) = (self.started.elapsed(), timings.unwrap_or_default());
        if let Some(metrics) = &self.telemetry.metrics {
            metrics.record(self, end, duration, timings);
        }
        (duration, timings)
    }
}

impl Drop for InstrumentedRequest {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        let is_past_deadline = self.call.as_ref().is_some_and(|it| it.is_past_deadline());
        let (outcome, reason) = if is_past_deadline {
            (RequestOutcome::TimedOut, "context deadline exceeded")
        } else {
            (RequestOutcome::Canceled, "context canceled")
        };
        self.end(outcome);
        if let Some(context) = &self.context {
            context.span().set_status(Status::error(reason));
            context.span().end();
        }
    }
}

impl HttpClientMetrics {
    fn record(
        &self,
        request: &InstrumentedRequest,
        outcome: RequestOutcome,
        duration: Duration,
        timings: ConnectionTimings,
    ) {
        let client = &self.instruments.client;
        let status = match outcome {
            RequestOutcome::Responded(status, _) => status.as_u16(),
            _ => 0,
        };
        let host = request.url.host().unwrap_or_default();
        let has_port = request.url.port().is_some();
        let is_match = |it: &HttpClientSeries| {
            it.status == status && it.host == host && it.has_port == has_port
        };
        let series = self.series_cache.get_or_insert(is_match, || {
            self.bind_series(status, host, has_port, &request.telemetry)
        });
        let labels = &series.attributes;
        let count = |slot: &OnceLock<BoundCounter<u64>>,
                     counter: &opentelemetry::metrics::Counter<u64>| {
            if series.started.is_some() {
                slot.get_or_init(|| counter.bind(labels)).add(1);
            }
        };
        if let Some(started) = &series.started {
            started.add(1);
        }
        let size = request.size.unwrap_or_default();
        match &client.request_size {
            RequestSizeInstrument::Sum(sum) => series
                .request_sum
                .get_or_init(|| sum.bind(labels))
                .add(size),
            RequestSizeInstrument::Distribution(sizes) => {
                let sizes = series.request_sizes.get_or_init(|| sizes.bind(labels));
                sizes.record(size);
            }
        }
        series.durations.record(duration.as_secs_f64());
        match outcome {
            RequestOutcome::Responded(_, Some(length)) if !request.is_head => {
                let sizes = &client.response_size;
                let sizes = series.response_sizes.get_or_init(|| sizes.bind(labels));
                sizes.record(length);
            }
            RequestOutcome::Responded(_, None) if !request.is_head => {
                count(&series.unknown_size, &client.unknown_size);
            }
            RequestOutcome::Responded(..) => {}
            RequestOutcome::Failed => count(&series.failed, &client.failed),
            RequestOutcome::TimedOut => {
                count(&series.failed, &client.failed);
                count(&series.timed_out, &client.timed_out);
            }
            RequestOutcome::Canceled => count(&series.canceled, &client.canceled),
        }
        if let Some([connect, dns, tls]) = &series.connection_timings {
            connect.record(timings.connect.as_secs_f64());
            dns.record(timings.dns.as_secs_f64());
            tls.record(timings.tls.as_secs_f64());
        }
    }

    fn bind_series(
        &self,
        status: u16,
        host: &str,
        has_port: bool,
        telemetry: &HttpClientTelemetry,
    ) -> HttpClientSeries {
        let client = &self.instruments.client;
        let labels = [
            KeyValue::new("clientname", telemetry.name.clone()),
            KeyValue::new("server.address", host.to_owned()),
            // krakend-otel reports 80 for any explicit port, so this does the same.
            KeyValue::new("server.port", if has_port { 80_i64 } else { 0 }),
            KeyValue::new(STATUS, i64::from(status)),
        ];
        let attributes = attributes::normalize(self.attributes.iter().cloned().chain(labels));
        let has_details = self.options.detailed_connection;
        let has_counts = has_details || !client.uses_semconv;
        let connection_timings = [&client.connect, &client.dns, &client.tls];
        HttpClientSeries {
            status,
            host: host.to_owned(),
            has_port,
            started: has_counts.then(|| client.started.bind(&attributes)),
            durations: client.duration.bind(&attributes),
            connection_timings: has_details
                .then(|| connection_timings.map(|it| it.bind(&attributes))),
            attributes,
            request_sum: OnceLock::new(),
            request_sizes: OnceLock::new(),
            response_sizes: OnceLock::new(),
            unknown_size: OnceLock::new(),
            failed: OnceLock::new(),
            timed_out: OnceLock::new(),
            canceled: OnceLock::new(),
        }
    }
}
