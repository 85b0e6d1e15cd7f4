//! Records each backend call in the statistics, and a failed or slow one also in the trace of its request.

use std::sync::Arc;
use std::time::Instant;

use crate::exchange::ProxyResponse;
use crate::monitoring::samples::{BackendCall, FailureKind, RequestTrace};
use crate::monitoring::statistics::{BackendCallOutcome, BackendSeries};
use crate::upstream::client::BackendCallError;

/// Records one call when it is dropped. A call that has not finished by then counts as abandoned by the client.
pub(super) struct BackendCallRecorder<'t> {
    series: &'t Arc<BackendSeries>,
    trace: Option<Arc<RequestTrace>>,
    started: Instant,
    /// `None` if the backend was skipped.
    outcome: Option<BackendCallOutcome>,
    /// Whether the gateway made no call. The trace still needs that as the cause.
    is_withheld: bool,
    failed_call: Option<Box<BackendCall>>,
    /// The backend's status, if its response is passed through.
    status: Option<u16>,
}

impl<'t> BackendCallRecorder<'t> {
    pub fn new(series: &'t Arc<BackendSeries>, trace: Option<Arc<RequestTrace>>) -> Self {
        if let Some(trace) = &trace {
            trace.set_last_backend(series);
        }
        BackendCallRecorder {
            series,
            trace,
            started: Instant::now(),
            outcome: Some(BackendCallOutcome::Abandoned),
            is_withheld: false,
            failed_call: None,
            status: None,
        }
    }

    #[inline]
    pub fn finish(mut self, result: &Result<ProxyResponse, BackendCallError>) {
        if matches!(result, Err(BackendCallError::Timeout))
            && self.trace.as_ref().is_some_and(|it| it.is_upload_overdue())
        {
            // The client is at fault, so the call is not even a slow one.
            self.trace = None;
            return;
        }
        self.outcome = match result {
            // `return_error_details` turns a failure into an incomplete response.
            Ok(response) if !response.is_complete => Some(BackendCallOutcome::Error),
            Ok(response) if response.status.is_server_error() => Some(BackendCallOutcome::Error),
            Ok(_) => Some(BackendCallOutcome::Success),
            Err(BackendCallError::Timeout) => Some(BackendCallOutcome::Timeout),
            Err(error) if error.limit_status().is_some() => Some(BackendCallOutcome::Abandoned),
            Err(BackendCallError::Rejected(rejection)) if rejection.is_skip => None,
            Err(_) => Some(BackendCallOutcome::Error),
        };
        self.is_withheld =
            matches!(result, Err(BackendCallError::Rejected(rejection)) if rejection.is_withheld);
        let Some(trace) = &self.trace else { return };
        if let Ok(response) = result
            && response.body.is_some()
        {
            self.status = Some(response.status.as_u16());
            trace.set_streaming_backend(self.series);
        }
        if !result
            .as_ref()
            .is_ok_and(|it| it.is_complete && !it.status.is_server_error())
        {
            self.failed_call = failed_call(result).map(Box::new);
        }
    }
}

#[cold]
fn failed_call(result: &Result<ProxyResponse, BackendCallError>) -> Option<BackendCall> {
    match result {
        // A `no-op` response is usable whatever its status, but a server error still explains the client's failure.
        Ok(response) => Some(BackendCall {
            failure: Some(FailureKind::Status),
            status: response
                .status
                .is_server_error()
                .then_some(response.status.as_u16()),
            ..BackendCall::default()
        }),
        Err(error) => error
            .limit_status()
            .is_none()
            .then(|| error.to_failed_call()),
    }
}

impl Drop for BackendCallRecorder<'_> {
    fn drop(&mut self) {
        let Some(outcome) = self.outcome else { return };
        let duration = self.started.elapsed();
        if !self.is_withheld {
            self.series.record(outcome, duration);
        }
        if let Some(trace) = &self.trace
            && (self.failed_call.is_some() || trace.is_slow_call(duration))
        {
            let (host, url_pattern) = self.series.labels();
            let call = self.failed_call.take().unwrap_or_default();
            trace.add_call(BackendCall {
                host,
                url_pattern,
                status: call.status.or(self.status),
                duration_us: Some(duration.as_micros() as u64),
                ..*call
            });
        }
    }
}
