//! Collects what is known about a request while it is served, in case it turns out to be failed or slow.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use krakend_routing::escape;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::types::{BackendCall, FailureKind, RequestSample, printable};
use super::{
    FinishedRequest, RejectionReason, RequestObserver, RequestSampler, SampleDetail, SampleOptions,
};
use crate::access::ApiKey;
use crate::base::clock::wall_clock_ms;
use crate::monitoring::statistics::{BackendSeries, EndpointSeries, NO_ROUTE};
use crate::protocol::upload::UploadMonitor;

pub(super) const MAX_CALLS_PER_SAMPLE: usize = 4;
/// The limit for the calls that one request contributes to the failure counts.
const MAX_CALLS_PER_REQUEST: usize = 64;
const MAX_PATH_BYTES: usize = 512;
const MAX_ID_BYTES: usize = 128;
const MAX_METHOD_BYTES: usize = 16;

/// Where the errors of a request's backends come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackendErrorSource {
    /// The embedded gateway adds them to the trace.
    Engine,
    /// They are passed to [`RequestSampler::record_logged_failure`].
    KrakendLog,
}

/// How a request ended.
#[derive(Clone, Copy)]
pub(crate) struct RequestOutcome {
    /// The status in the statistics.
    pub status: u16,
    /// `None` if the client has received no head.
    pub head_status: Option<u16>,
    pub bytes_sent: u64,
    pub is_incomplete: bool,
    /// Whether the status replaces that of the head, because the body broke (502) or timed out (504).
    pub is_cut_off: bool,
    pub latency: Duration,
}

/// A request in flight. It only shares the buffers of the request's head: nothing is copied for a fast, successful request.
#[derive(Debug)]
pub struct RequestTrace {
    sampler: Arc<RequestSampler>,
    /// `None` if the sampler is not enabled, and the trace exists only for its observer.
    options: Option<SampleOptions>,
    observer: Option<Box<dyn RequestObserver>>,
    source: BackendErrorSource,
    version: u64,
    method: Method,
    target: Option<PathAndQuery>,
    client: IpAddr,
    ids: RequestIds,
    findings: Mutex<Findings>,
    /// Whether `findings` has calls, so that a successful request need not lock it.
    has_calls: AtomicBool,
}

#[derive(Debug, Default)]
struct Findings {
    calls: Vec<BackendCall>,
    response_request_id: Option<HeaderValue>,
    /// The backend whose body is passed through to the client.
    streaming_backend: Option<Arc<BackendSeries>>,
    /// Set only for an observer, like `claims`.
    last_backend: Option<Arc<BackendSeries>>,
    claims: Option<Map<String, Value>>,
    api_key: Option<Arc<ApiKey>>,
    /// The trace of the gateway's own span.
    trace_id: Option<u128>,
    upload: Option<UploadMonitor>,
    rejection: Option<RejectionReason>,
}

#[derive(Debug, Default)]
struct RequestIds {
    request: Option<HeaderValue>,
    trace: Option<HeaderValue>,
}

impl RequestIds {
    /// One pass over the headers costs less than hashing each of the names.
    fn from_headers(headers: &HeaderMap) -> Self {
        let mut ids = Self::default();
        for (name, value) in headers {
            match name.as_str() {
                "x-request-id" => ids.request = Some(value.clone()),
                "x-correlation-id" | "request-id" if ids.request.is_none() => {
                    ids.request = Some(value.clone())
                }
                "traceparent" => ids.trace = Some(value.clone()),
                "x-b3-traceid" | "b3" if ids.trace.is_none() => ids.trace = Some(value.clone()),
                _ => {}
            }
        }
        ids
    }
}

/// A wait for another server than a backend. If the request is cancelled or times out during it, its sample gets the reason.
pub(crate) struct ServerWait<'t> {
    trace: Option<&'t RequestTrace>,
    reason: RejectionReason,
}

impl<'t> ServerWait<'t> {
    pub fn begin(trace: Option<&'t RequestTrace>, reason: RejectionReason) -> Self {
        Self { trace, reason }
    }

    pub fn end(mut self) {
        self.trace = None;
    }
}

impl Drop for ServerWait<'_> {
    fn drop(&mut self) {
        if let Some(trace) = self.trace {
            trace.set_rejection(self.reason);
        }
    }
}

impl RequestSampler {
    /// Begins the trace of a request. `None` if the sampler has not been enabled.
    pub fn begin_trace(
        self: &Arc<Self>,
        head: &http::request::Parts,
        client: IpAddr,
        source: BackendErrorSource,
    ) -> Option<Arc<RequestTrace>> {
        self.begin_observed_trace(head, client, source, None)
    }

    /// Like [`Self::begin_trace`]. A request with an observer always has a trace.
    pub(crate) fn begin_observed_trace(
        self: &Arc<Self>,
        head: &http::request::Parts,
        client: IpAddr,
        source: BackendErrorSource,
        observer: Option<Box<dyn RequestObserver>>,
    ) -> Option<Arc<RequestTrace>> {
        let options = self.options.get().copied();
        if options.is_none() && observer.is_none() {
            return None;
        }
        Some(Arc::new(RequestTrace {
            options,
            observer,
            sampler: self.clone(),
            source,
            version: self.version(),
            method: head.method.clone(),
            target: head.uri.path_and_query().cloned(),
            client,
            ids: RequestIds::from_headers(&head.headers),
            findings: Mutex::default(),
            has_calls: AtomicBool::new(false),
        }))
    }
}

impl RequestTrace {
    /// Whether a successful call took long enough to explain a slow request.
    pub(crate) fn is_slow_call(&self, duration: Duration) -> bool {
        self.is_slow(duration.saturating_add(duration))
    }

    fn is_slow(&self, duration: Duration) -> bool {
        self.options
            .is_some_and(|options| duration >= options.slow_threshold)
    }

    pub(crate) fn set_last_backend(&self, series: &Arc<BackendSeries>) {
        if self.observer.is_some() {
            self.findings.lock().last_backend = Some(series.clone());
        }
    }

    pub(crate) fn set_claims(&self, claims: &Map<String, Value>) {
        if self
            .observer
            .as_ref()
            .is_some_and(|observer| observer.needs_claims())
        {
            self.findings.lock().claims = Some(claims.clone());
        }
    }

    /// Records the request's key, also one that is rejected.
    pub(crate) fn set_api_key(&self, key: &Arc<ApiKey>) {
        self.findings.lock().api_key = Some(key.clone());
    }

    pub(crate) fn set_trace_id(&self, id: u128) {
        self.findings.lock().trace_id = Some(id);
    }

    pub(crate) fn add_call(&self, call: BackendCall) {
        self.has_calls.store(true, Ordering::Relaxed);
        let mut findings = self.findings.lock();
        if findings.calls.len() < MAX_CALLS_PER_REQUEST {
            findings.calls.push(call);
        }
    }

    pub(crate) fn set_streaming_backend(&self, series: &Arc<BackendSeries>) {
        self.findings.lock().streaming_backend = Some(series.clone());
    }

    pub(crate) fn set_upload(&self, upload: UploadMonitor) {
        self.findings.lock().upload = Some(upload);
    }

    pub(crate) fn set_rejection(&self, reason: RejectionReason) {
        self.findings.lock().rejection = Some(reason);
    }

    /// Whether a timeout is the fault of the client's upload.
    pub(crate) fn is_upload_overdue(&self) -> bool {
        let findings = self.findings.lock();
        findings.upload.as_ref().is_some_and(|it| it.is_overdue())
    }

    /// The status under which a request counts that has ended with 499, 500 or a timeout through its client's fault.
    #[cold]
    pub(crate) fn client_fault_status(&self, status: u16) -> Option<StatusCode> {
        let findings = self.findings.lock();
        let upload = findings.upload.as_ref();
        if status != StatusCode::INTERNAL_SERVER_ERROR {
            return upload
                .filter(|it| it.is_slow())
                .map(|_| StatusCode::REQUEST_TIMEOUT);
        }
        if upload.is_some_and(|it| it.is_overdue()) {
            return Some(StatusCode::REQUEST_TIMEOUT);
        }
        let path = self.target.as_ref()?.path();
        (findings.calls.is_empty() && !escape::is_valid_when_decoded(path))
            .then_some(StatusCode::BAD_REQUEST)
    }

    /// Takes the request id from a response that is sampled or logged, for backends that assign it
    /// themselves.
    pub(crate) fn read_response_headers(&self, status: StatusCode, headers: &HeaderMap) {
        if self.ids.request.is_none() && (status.as_u16() >= 400 || self.observer.is_some()) {
            self.findings.lock().response_request_id = RequestIds::from_headers(headers).request;
        }
    }

    /// Passes the request to its observer, and to the sampler unless it was fast and nothing failed.
    #[inline]
    pub(crate) fn finish(&self, series: &EndpointSeries, outcome: RequestOutcome) {
        if let Some(observer) = &self.observer {
            self.notify(observer.as_ref(), series, outcome);
        }
        let Some(options) = self.options else {
            return;
        };
        if outcome.status >= 400
            || outcome.is_incomplete
            || self.is_slow(outcome.latency)
            || self.has_calls.load(Ordering::Relaxed)
        {
            self.record_sample(series, outcome, options.detail);
        }
    }

    fn notify(
        &self,
        observer: &dyn RequestObserver,
        series: &EndpointSeries,
        outcome: RequestOutcome,
    ) {
        let findings = self.findings.lock();
        let cut_off;
        let failed_call = if outcome.is_cut_off {
            cut_off = cut_off_call(findings.streaming_backend.as_deref(), outcome);
            Some(&cut_off)
        } else if outcome.status >= 400 || outcome.is_incomplete {
            findings.calls.iter().rfind(|call| call.failure.is_some())
        } else {
            None
        };
        let rejection = findings
            .rejection
            .filter(|reason| reason.precedes_failed_call() || failed_call.is_none());
        let rejection = rejection.map(RejectionReason::name);
        let failure = failed_call.and_then(|call| call.failure);
        let backend = match failed_call {
            Some(call) => Some(call.host.clone()),
            None => findings
                .last_backend
                .as_ref()
                .map(|backend| backend.first_label()),
        };
        let route = series.first_label();
        observer.on_finish(&FinishedRequest {
            method: &self.method,
            path: self.target.as_ref().map_or("", PathAndQuery::path),
            query: self.target.as_ref().and_then(PathAndQuery::query),
            client: self.client,
            route: Some(route.as_str()).filter(|route| *route != NO_ROUTE),
            status: outcome.head_status.unwrap_or(outcome.status),
            latency: outcome.latency,
            bytes_sent: outcome.bytes_sent,
            backend: backend.as_deref().filter(|host| !host.is_empty()),
            cause: rejection.as_deref().or(failure.map(FailureKind::name)),
            version: Some(self.version).filter(|number| *number > 0),
            request_id: self
                .ids
                .request
                .as_ref()
                .or(findings.response_request_id.as_ref()),
            trace_id: self.trace_id(findings.trace_id).as_deref(),
            key_name: findings.api_key.as_ref().map(|key| key.name.as_str()),
            claims: findings.claims.as_ref(),
        });
    }

    fn trace_id(&self, own: Option<u128>) -> Option<String> {
        match own {
            Some(id) => Some(format!("{id:032x}")),
            None => trace_id(self.ids.trace.as_ref()?),
        }
    }

    #[cold]
    fn record_sample(
        &self,
        series: &EndpointSeries,
        outcome: RequestOutcome,
        detail: SampleDetail,
    ) {
        // A 504 without a head is a 500 that came after `write_timeout`.
        let is_error = matches!(outcome.status, 500 | 504) && !outcome.is_cut_off;
        let may_be_logged =
            self.source == BackendErrorSource::KrakendLog && (is_error || outcome.is_incomplete);
        let Findings {
            mut calls,
            response_request_id,
            streaming_backend,
            rejection,
            api_key,
            trace_id,
            ..
        } = std::mem::take(&mut *self.findings.lock());
        if outcome.is_cut_off
            && (streaming_backend.is_some() || self.source == BackendErrorSource::KrakendLog)
        {
            calls.push(cut_off_call(streaming_backend.as_deref(), outcome));
        }
        calls.sort_by_key(|it| it.failure.is_none());
        let is_full = matches!(detail, SampleDetail::Full | SampleDetail::Trial);
        let request_id = self.ids.request.as_ref().or(response_request_id.as_ref());
        let sample = RequestSample {
            time_ms: wall_clock_ms(),
            version: Some(self.version).filter(|it| *it > 0),
            method: printable(self.method.as_str(), MAX_METHOD_BYTES),
            endpoint: series.labels().0,
            path: self
                .target
                .as_ref()
                .filter(|_| is_full)
                .map(|it| printable(it.path(), MAX_PATH_BYTES)),
            status: outcome.status,
            is_incomplete: outcome.is_incomplete,
            is_slow: self.is_slow(outcome.latency),
            duration_us: outcome.latency.as_micros() as u64,
            client: is_full.then(|| self.client.to_canonical()),
            request_id: request_id
                .map(|it| printable(&String::from_utf8_lossy(it.as_bytes()), MAX_ID_BYTES)),
            trace_id: self.trace_id(trace_id),
            key_name: api_key.map(|key| key.name.clone()),
            rejection: rejection.filter(|it| {
                it.precedes_failed_call() || calls.iter().all(|it| it.failure.is_none())
            }),
            backends: calls,
        };
        self.sampler.record(sample, may_be_logged);
    }
}

fn cut_off_call(backend: Option<&BackendSeries>, outcome: RequestOutcome) -> BackendCall {
    let (kind, error) = match outcome.status {
        504 => (
            FailureKind::Timeout,
            "the response's body was cut off at the timeout, because the backend or the client was slow",
        ),
        _ => (FailureKind::Reset, "the response's body broke off"),
    };
    let (host, url_pattern) = backend.map(BackendSeries::labels).unwrap_or_default();
    BackendCall {
        host,
        url_pattern,
        status: None,
        failure: Some(kind),
        error: error.to_owned(),
        duration_us: Some(outcome.latency.as_micros() as u64),
    }
}

/// Extracts the trace id from a W3C `traceparent`, or from the headers of B3.
fn trace_id(header: &HeaderValue) -> Option<String> {
    // Only `traceparent` has a version of two digits before the id.
    let id = header
        .to_str()
        .ok()?
        .split('-')
        .find(|part| part.len() != 2)?;
    (matches!(id.len(), 16 | 32) && id.bytes().all(|it| it.is_ascii_hexdigit()))
        .then(|| id.to_ascii_lowercase())
}
