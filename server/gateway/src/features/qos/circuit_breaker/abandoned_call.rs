//! Lets a call go on when its client leaves, so that the breaker learns its result. Clients often give up before the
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
use crate::upstream::client::attempt::{AttemptProgress, AttemptStage, RetryConditions};

type CallResult = Result<ProxyResponse, BackendCallError>;

pub(super) struct SharedBreakerLayer(pub Arc<CircuitBreakerLayer>);

/// Moves its call to a task if it is dropped before the call has ended.
struct DetachableCall<'l> {
    layer: &'l CircuitBreakerLayer,
    /// `None` once the call has ended.
    call: Option<BoxFuture<'static, CallResult>>,
    deadline: Instant,
    progress: AttemptProgress,
}

impl Proxy for SharedBreakerLayer {
    fn call(&self, request: Box<ProxyRequest>) -> BoxFuture<'_, CallResult> {
        let mut request = track_upload(request);
        let progress = request
            .progress
            .get_or_insert_with(|| AttemptProgress::new(RetryConditions::default()))
            .clone();
        let layer = self.0.clone();
        let mut detachable = DetachableCall {
            layer: &self.0,
            call: None,
            deadline: request.deadline,
            progress,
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
        Instant::now() < self.deadline
            && self.progress.stage() != AttemptStage::NotStarted
            && !self.progress.will_be_retried()
            && !self.progress.is_blocked_on_client()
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
            self.progress.abandon();
            let deadline = self.deadline;
            runtime.spawn(async move {
                let _permit = permit;
                let _ = timeout_at(deadline, call).await;
            });
        }
    }
}
