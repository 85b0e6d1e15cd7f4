//! `shadow` of `proxy`: backends that get a copy of every request, and whose answers nobody reads.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::Body as _;
use opentelemetry::trace::FutureExt as _;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::PrefixedLog;
use crate::engine::{BackendCallError, ClientBody, NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::memory_budget::MemoryReservation;

/// Copies of one endpoint that may be on their way. A shadow that hangs costs memory, never the clients.
const MAX_IN_FLIGHT_COPIES: usize = 10_000;

struct ShadowLayer {
    next: NextProxy,
    shadow: NextProxy,
    timeout: Duration,
    permits: Arc<Semaphore>,
    log: PrefixedLog,
}

pub fn wrap(next: NextProxy, shadow: NextProxy, timeout: Duration, log: PrefixedLog) -> NextProxy {
    Arc::new(ShadowLayer {
        next,
        shadow,
        timeout,
        permits: Arc::new(Semaphore::new(MAX_IN_FLIGHT_COPIES)),
        log,
    })
}

impl ShadowLayer {
    async fn run(&self, mut request: Box<ProxyRequest>) -> Result<ProxyResponse, BackendCallError> {
        if has_memory_for(&request.body)
            && let Ok(permit) = self.permits.clone().try_acquire_owned()
        {
            request.body.read(request.deadline).await?;
            let mut copy = request.copy();
            copy.deadline = Instant::now() + self.timeout;
            let (shadow, log) = (self.shadow.clone(), self.log.clone());
            let call = async move {
                if let Err(error) = shadow.call(copy).await {
                    log.debug(error);
                }
                drop(permit);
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
    let budget = MemoryReservation::default();
    budget.check_body_size(bytes).is_ok() && budget.has_spare_room(bytes)
}

impl Proxy for ShadowLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.run(request).boxed()
    }
}
