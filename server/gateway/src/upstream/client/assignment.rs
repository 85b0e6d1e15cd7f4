//! Sends a request to the host that a balancer has chosen: within the host's limit, and counted in its record.
//!
//! This happens below the cache and the breaker, so only what reaches the network counts.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{HeaderValue, Response, StatusCode};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::attempt::{AttemptProgress, HostFailure};
use super::{
    BackendBody, BackendCallError, BodyObserver, ClientBody, HttpClient, HttpExchangeError,
    RejectionError, RequestHop,
};
use crate::monitoring::samples::FailureKind;
use crate::protocol::header_values::is_event_stream;
use crate::upstream::host_call::HostCall;
use crate::upstream::targets::Target;

#[derive(Clone, Debug)]
pub struct HostAssignment {
    pub target: Arc<Target>,
    /// A call that ends without a response from this time on counts against the host. Earlier, its client was impatient.
    pub overdue_at: Instant,
    /// A call leaves the host's queue at this time, while the host still has time to respond.
    pub queue_deadline: Instant,
    /// A TCP handshake is given up at this time, so that another host can take the request.
    pub connect_deadline: Option<Instant>,
    pub progress: Option<AttemptProgress>,
}

/// Holds a call's place within its host's limit until the response has ended.
#[derive(Debug)]
struct CallPermit(Option<OwnedSemaphorePermit>);

impl BodyObserver for CallPermit {
    fn on_data(&mut self, _: &Bytes) {}

    fn on_end(&mut self, _: bool) {
        self.0 = None;
    }
}

impl HttpClient {
    pub(super) async fn send_assigned(
        &self,
        hop: &RequestHop,
        body: ClientBody,
    ) -> Result<Response<BackendBody>, BackendCallError> {
        let assignment = hop.assignment.as_ref().ok_or(BackendCallError::NoAddress)?;
        let is_abandoned = || {
            let progress = assignment.progress.as_ref();
            progress.is_some_and(AttemptProgress::is_abandoned)
        };
        let mut permit = match &assignment.target.limiter {
            Some(limiter) => Some(
                limiter
                    .acquire(assignment.queue_deadline)
                    .await
                    .ok_or_else(at_limit)?,
            ),
            None => None,
        };
        let is_streamed = matches!(body, ClientBody::Stream(_) | ClientBody::Retryable(_));
        let waits_for_client = is_streamed.then(Arc::<AtomicBool>::default);
        let mut call = HostCall::begin(&assignment.target, assignment.overdue_at);
        let mut sending = pin!(self.send(hop, body, waits_for_client.as_ref()));
        let result = poll_fn(|cx| {
            // A call that only a breaker still waits for must not keep clients out.
            permit.take_if(|_| is_abandoned());
            let polled = sending.as_mut().poll(cx);
            if let Some(flag) = &waits_for_client {
                call.set_waiting(!flag.load(Ordering::Relaxed));
            }
            polled
        });
        let response = match result.await {
            Ok(response) => response,
            Err(error) => {
                match host_failure(&error) {
                    Some(cause) => call.record_failure(cause),
                    None => call.set_waiting(false),
                }
                return Err(error);
            }
        };
        call.record_response(response.status());
        // A stream may last for hours, and its backend is built for that.
        if permit.is_none()
            || response.status() == StatusCode::SWITCHING_PROTOCOLS
            || is_event_stream(response.headers())
        {
            return Ok(response);
        }
        Ok(response.map(|body| body.observed(Box::new(CallPermit(permit)))))
    }
}

/// `None` for an error that says nothing about the host.
fn host_failure(error: &BackendCallError) -> Option<HostFailure> {
    match error {
        BackendCallError::Timeout => Some(HostFailure::Timeout),
        BackendCallError::Exchange(cause) if cause.is_local_shortage() => None,
        BackendCallError::Exchange(HttpExchangeError::Connect { .. }) => {
            Some(HostFailure::Unreachable)
        }
        BackendCallError::Exchange(HttpExchangeError::Broken(_)) => Some(HostFailure::Broken),
        _ => None,
    }
}

fn at_limit() -> BackendCallError {
    let message = "the backend has as many calls as its max_calls allows; retry later";
    let mut rejection = RejectionError::new(StatusCode::SERVICE_UNAVAILABLE, message);
    rejection.failure = FailureKind::ConcurrencyLimit;
    rejection.is_withheld = true;
    rejection
        .headers
        .insert(RETRY_AFTER, HeaderValue::from_static("1"));
    BackendCallError::Rejected(Box::new(rejection))
}
