//! `shadow` of `proxy`: backends that get a copy of every request, and whose answers nobody reads.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::Body as _;
use opentelemetry::trace::FutureExt as _;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::NamedLog;
use crate::engine::{Answer, CallError, ClientBody, NextProxy, Proxy, Request};
use crate::memory_budget::Reservation;

/// Copies of one endpoint that may be on their way. A shadow that hangs costs memory, never the clients.
const MAX_COPIES: usize = 10_000;

struct Shadow {
    next: NextProxy,
    shadow: NextProxy,
    timeout: Duration,
    free: Arc<Semaphore>,
    log: NamedLog,
}

pub fn wrap(next: NextProxy, shadow: NextProxy, timeout: Duration, log: NamedLog) -> NextProxy {
    Arc::new(Shadow {
        next,
        shadow,
        timeout,
        free: Arc::new(Semaphore::new(MAX_COPIES)),
        log,
    })
}

impl Shadow {
    async fn run(&self, mut request: Box<Request>) -> Result<Answer, CallError> {
        if has_memory_for(&request.body)
            && let Ok(place) = self.free.clone().try_acquire_owned()
        {
            request.body.read(request.deadline).await?;
            let mut copy = request.copy();
            copy.deadline = Instant::now() + self.timeout;
            let (shadow, log) = (self.shadow.clone(), self.log.clone());
            let call = async move {
                if let Err(error) = shadow.call(copy).await {
                    log.debug(error);
                }
                drop(place);
            };
            // In the same trace.
            tokio::spawn(call.with_current_context());
        }
        self.next.call(request).await
    }
}

/// A copy outlives its client's request, and must not make the gateway reject that one or any other.
fn has_memory_for(body: &ClientBody) -> bool {
    let bytes = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let budget = Reservation::default();
    budget.check_body_size(bytes).is_ok() && budget.has_spare_room(bytes)
}

impl Proxy for Shadow {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.run(request).boxed()
    }
}
