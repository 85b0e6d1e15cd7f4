//! Counts each request once, by the same rules for the embedded gateway and in front of a real KrakenD.
//!
//! A response that is cut off after its head counts as 502 or 504, because its client has no use for it whatever the head said.
//! KrakenD also responds with 500 to some faults of a client, which count as 400 or 408 because no server has failed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::header::CONTENT_TYPE;
use http::{HeaderMap, Method, StatusCode};
use krakend_usage::{InputCounts, MediaType};

use super::EndpointSeries;
use super::series::FinishedResponse;
use crate::monitoring::samples::{BackendCall, RejectionReason, RequestOutcome, RequestTrace};
use crate::protocol::upload::UploadMonitor;

/// The status of a request whose client left before the response, as in nginx.
const CLIENT_CLOSED_REQUEST: u16 = 499;
/// A client that leaves after waiting this long for a backend's body has given up on it. One that leaves sooner may only have
/// wanted the head, or a part.
const MIN_BODY_STALL: Duration = Duration::from_millis(250);
/// An event stream with at least this timeout is treated as a subscription: it is expected to end by timing out, after which its
/// client reconnects.
const MIN_SUBSCRIPTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Records one request when the recorder is dropped, wherever that happens.
#[derive(Debug)]
pub struct RequestRecorder {
    series: Arc<EndpointSeries>,
    trace: Option<Arc<RequestTrace>>,
    started: Instant,
    status: u16,
    /// The status that the client received. `None` until the head is recorded.
    head_status: Option<u16>,
    is_incomplete: bool,
    media_type: MediaType,
    /// The names of a sampled request, until its status is known.
    inputs: Option<Box<InputCounts>>,
    bytes_sent: u64,
    /// Since when the client has been waiting for a part of the body that the backend owes it.
    body_stalled_since: Option<Instant>,
    /// The time to the response head. It is used as the latency of an event stream, whose total duration says nothing about the
    /// gateway.
    head_latency: Option<Duration>,
    /// The server cuts the response off after this time.
    timeout: Option<Duration>,
    /// Whether the request has already been recorded, so that only its bytes remain to be added.
    is_request_counted: bool,
}

impl RequestRecorder {
    pub(crate) fn new(
        series: Arc<EndpointSeries>,
        started: Instant,
        trace: Option<Arc<RequestTrace>>,
    ) -> Self {
        Self {
            series,
            trace,
            started,
            status: CLIENT_CLOSED_REQUEST,
            head_status: None,
            is_incomplete: false,
            media_type: MediaType::Other,
            inputs: None,
            bytes_sent: 0,
            body_stalled_since: None,
            head_latency: None,
            timeout: None,
            is_request_counted: false,
        }
    }

    /// When the request arrived.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// Counts these names if the request succeeds.
    pub(crate) fn set_inputs(&mut self, inputs: Option<Box<InputCounts>>) {
        self.inputs = inputs;
    }

    /// Records the head of the response.
    pub fn set_head(&mut self, status: StatusCode, headers: &HeaderMap) {
        self.set_status(status);
        self.head_status = Some(self.status);
        if let Some(content_type) = headers.get(CONTENT_TYPE) {
            self.media_type = MediaType::of(content_type.as_bytes());
        }
        if let Some(inputs) = self.inputs.take()
            && self.status < 400
        {
            self.series.add_inputs(*inputs);
        }
        if let Some(trace) = &self.trace {
            trace.read_response_headers(status, headers);
        }
    }

    /// Sets the status of a response without headers of interest, or replaces it once the body has failed.
    pub fn set_status(&mut self, status: StatusCode) {
        self.status = status.as_u16();
    }

    /// Records why the gateway itself responds with an error.
    pub fn set_rejection(&mut self, reason: RejectionReason) {
        if let Some(trace) = &self.trace {
            trace.set_rejection(reason);
        }
    }

    /// Records a call that the gateway did not even begin.
    pub(crate) fn add_call(&mut self, call: BackendCall) {
        if let Some(trace) = &self.trace {
            trace.add_call(call);
        }
    }

    /// Marks a decoded response as lacking some backend's data, which clients see as `X-Krakend-Completed: false`.
    pub fn set_incomplete(&mut self) {
        self.is_incomplete = true;
    }

    /// Counts the request as 408 if it fails over this upload.
    pub fn set_upload(&mut self, upload: UploadMonitor) {
        if let Some(trace) = &self.trace {
            trace.set_upload(upload);
        }
    }

    /// Records the next part of the response's body.
    pub fn add_data(&mut self, data: &[u8]) {
        if self.bytes_sent == 0 {
            self.media_type = self.media_type.with_body(data);
        }
        self.add_bytes(data.len());
    }

    /// Adds bytes of the response's body.
    pub fn add_bytes(&mut self, bytes: usize) {
        self.bytes_sent += bytes as u64;
    }

    /// Records that the backend has no data ready. A pause in a body without a declared length counts only before its first byte,
    /// because such a body may be a stream that its client is expected to leave.
    pub fn begin_body_stall(&mut self, has_length: bool) {
        if has_length || self.bytes_sent == 0 {
            self.body_stalled_since.get_or_insert_with(Instant::now);
        }
    }

    /// Records that the body has continued, ended or failed.
    pub fn end_body_stall(&mut self) {
        self.body_stalled_since = None;
    }

    /// Counts the request as 504 if it is dropped this long after its arrival.
    pub fn set_timeout(&mut self, timeout: Option<Duration>) {
        self.timeout = timeout;
    }

    /// Records the head of an event stream that `timeout` would cut off. A subscription may stay open for hours, so it is counted
    /// now. Other streams, such as a language model's reply, are expected to finish, and are counted when they do.
    pub fn open_event_stream(&mut self, method: &Method, timeout: Option<Duration>) {
        let latency = self.started.elapsed();
        self.head_latency = Some(latency);
        if method == Method::GET && timeout.is_none_or(|it| it >= MIN_SUBSCRIPTION_TIMEOUT) {
            self.series.record(self.status, latency, 0);
            self.is_request_counted = true;
            self.finish_trace(latency);
        }
    }

    fn is_partial(&self) -> bool {
        self.is_incomplete && self.status == StatusCode::OK
    }

    fn finish_trace(&mut self, latency: Duration) {
        if let Some(trace) = self.trace.take() {
            trace.finish(
                &self.series,
                RequestOutcome {
                    status: self.status,
                    head_status: self.head_status,
                    bytes_sent: self.bytes_sent,
                    is_incomplete: self.is_partial(),
                    is_cut_off: matches!(self.status, 502 | 504)
                        && self.head_status.is_some_and(|it| it != self.status),
                    latency,
                },
            );
        }
    }
}

impl Drop for RequestRecorder {
    fn drop(&mut self) {
        if self.is_request_counted {
            return self.series.add_bytes(self.bytes_sent);
        }
        let elapsed = self.started.elapsed();
        let is_timed_out = self.timeout.is_some_and(|it| elapsed >= it);
        if is_timed_out {
            self.set_status(StatusCode::GATEWAY_TIMEOUT);
        } else if self.status < 400
            && (self.body_stalled_since).is_some_and(|it| it.elapsed() >= MIN_BODY_STALL)
        {
            self.status = CLIENT_CLOSED_REQUEST;
        }
        if (is_timed_out || matches!(self.status, CLIENT_CLOSED_REQUEST | 500))
            && let Some(trace) = &self.trace
            && let Some(status) = trace.client_fault_status(self.status)
        {
            self.set_status(status);
        }
        let latency = self.head_latency.unwrap_or(elapsed);
        self.finish_trace(latency);
        self.series.record_response(FinishedResponse {
            status: self.status,
            latency,
            bytes_sent: self.bytes_sent,
            media_type: self.media_type,
            is_incomplete: self.is_partial(),
        });
    }
}
