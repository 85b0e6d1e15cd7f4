//! `shadow` of `proxy`: backends that get a copy of every request, and whose responses are discarded.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::Body as _;
use opentelemetry::trace::FutureExt as _;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::base::memory_budget::MemoryReservation;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::features::PrefixedLog;
use crate::upstream::client::{BackendCallError, ClientBody};

/// Maximum number of shadow requests in flight for one endpoint. A shadow backend that hangs costs memory, but never delays
/// clients.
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
            copy.trace = None;
            copy.deadline = Instant::now() + self.timeout;
            let (shadow, log) = (self.shadow.clone(), self.log.clone());
            let call = async move {
                if let Err(error) = shadow.call(copy).await {
                    log.debug(error);
                }
                drop(permit);
            };
            // Keep the shadow call in the trace of the client's request.
            tokio::spawn(call.with_current_context());
        }
        self.next.call(request).await
    }
}

/// Whether the memory budget has room to spare for a copy of the body. The copy outlives the client's request, and must not cause
/// that request or any other to be rejected.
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
