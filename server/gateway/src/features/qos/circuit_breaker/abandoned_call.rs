//! Lets an overdue call go on when its client leaves, so that the breaker learns its result. Clients often give up before the
//! timeout, and only the result distinguishes a backend that hangs from a long poll.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::CircuitBreakerLayer;
use super::state::CircuitState;
use crate::exchange::retryable_request::track_upload;
use crate::exchange::{Proxy, ProxyRequest, ProxyResponse};
use crate::upstream::client::BackendCallError;
use crate::upstream::client::attempt::{AttemptProgress, RetryConditions};

type CallResult = Result<ProxyResponse, BackendCallError>;

pub(super) struct SharedBreakerLayer(pub Arc<CircuitBreakerLayer>);

/// Moves its call to a task if it is dropped while the call is overdue.
struct DetachableCall<'l> {
    layer: &'l CircuitBreakerLayer,
    /// `None` once the call has ended.
    call: Option<BoxFuture<'static, CallResult>>,
    began: Instant,
    deadline: Instant,
    progress: Option<AttemptProgress>,
}

impl Proxy for SharedBreakerLayer {
    fn call(&self, request: Box<ProxyRequest>) -> BoxFuture<'_, CallResult> {
        let mut request = track_upload(request);
        if self.0.valid_statuses.is_some() && request.progress.is_none() {
            request.progress = Some(AttemptProgress::new(RetryConditions::default()));
        }
        let layer = self.0.clone();
        let mut detachable = DetachableCall {
            layer: &self.0,
            call: None,
            began: Instant::now(),
            deadline: request.deadline,
            progress: request.progress.clone(),
        };
        async move {
            let handling = async move { layer.handle(request).await };
            let result = detachable.call.insert(handling.boxed()).await;
            detachable.finish();
            result
        }
        .boxed()
    }
}

impl DetachableCall<'_> {
    fn finish(mut self) {
        self.call = None;
    }

    fn is_worth_finishing(&self) -> bool {
        let is_excused = |progress: &AttemptProgress| {
            progress.will_be_retried() || progress.is_blocked_on_client()
        };
        Instant::now() < self.deadline
            && !self.progress.as_ref().is_some_and(is_excused)
            && self.layer.response_time.is_overdue(self.began.elapsed())
            && self.layer.breaker.lock().state == CircuitState::Closed
    }
}

impl Drop for DetachableCall<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.call.take()
            && self.is_worth_finishing()
            && let Ok(permit) = self.layer.abandoned_calls.clone().try_acquire_owned()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let deadline = self.deadline;
            runtime.spawn(async move {
                let _permit = permit;
                let _ = timeout_at(deadline, call).await;
            });
        }
    }
}
