//! `concurrent_calls`: sends the same request several times at once, and uses the first complete response.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::Instant;

use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::upstream::client::BackendCallError;

struct ConcurrentCallsLayer {
    next: NextProxy,
    calls: usize,
    timeout: Duration,
}

/// Builds the layer. `next` must include the load balancer, so that it chooses a host for each call.
pub fn wrap(next: NextProxy, calls: usize, endpoint_timeout: Duration) -> NextProxy {
    Arc::new(ConcurrentCallsLayer {
        next,
        calls,
        timeout: endpoint_timeout.mul_f64(0.75),
    })
}

impl ConcurrentCallsLayer {
    async fn run(&self, mut request: Box<ProxyRequest>) -> Result<ProxyResponse, BackendCallError> {
        request.deadline = request.deadline.min(Instant::now() + self.timeout);
        request.body.read(request.deadline).await?;
        let calls = (0..self.calls).map(|_| self.next.call(request.copy()));
        let mut calls: FuturesUnordered<_> = calls.collect();
        let mut best = Err(BackendCallError::Timeout);
        while let Some(result) = calls.next().await {
            match result {
                // Returning cancels the other calls.
                Ok(response) if response.is_complete => return Ok(response),
                Ok(response) => best = Ok(response),
                Err(error) if best.is_err() => best = Err(error),
                Err(_) => {}
            }
        }
        best
    }
}

impl Proxy for ConcurrentCallsLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.run(request).boxed()
    }
}
