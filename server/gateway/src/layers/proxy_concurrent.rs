//! `concurrent_calls`: the same request several times at once, and the first good answer counts.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::Instant;

use crate::engine::{Answer, CallError, NextProxy, Proxy, Request};

struct Concurrent {
    next: NextProxy,
    calls: usize,
    timeout: Duration,
}

/// `next` chooses a host for each call.
pub fn wrap(next: NextProxy, calls: usize, endpoint_timeout: Duration) -> NextProxy {
    Arc::new(Concurrent {
        next,
        calls,
        timeout: endpoint_timeout.mul_f64(0.75),
    })
}

impl Concurrent {
    async fn run(&self, mut request: Box<Request>) -> Result<Answer, CallError> {
        request.deadline = request.deadline.min(Instant::now() + self.timeout);
        request.body.read(request.deadline).await?;
        let calls = (0..self.calls).map(|_| self.next.call(request.copy()));
        let mut calls: FuturesUnordered<_> = calls.collect();
        let mut best = Err(CallError::Timeout);
        while let Some(result) = calls.next().await {
            match result {
                // The others are given up.
                Ok(answer) if answer.is_complete => return Ok(answer),
                Ok(answer) => best = Ok(answer),
                Err(error) if best.is_err() => best = Err(error),
                Err(_) => {}
            }
        }
        best
    }
}

impl Proxy for Concurrent {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.run(request).boxed()
    }
}
