//! The task-local context of an in-flight backend call: its deadline and its connection timings.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::client::BackendCallError;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};

tokio::task_local! {
    static CALL_CONTEXT: Arc<BackendCallContext>;
}

struct CallContextLayer(NextProxy);

impl Proxy for CallContextLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        let context = BackendCallContext {
            deadline: request.deadline,
            connect: AtomicDuration::default(),
            dns: AtomicDuration::default(),
            tls: AtomicDuration::default(),
        };
        let call = self.0.call(request);
        CALL_CONTEXT.scope(Arc::new(context), call).boxed()
    }
}

#[derive(Debug)]
pub struct BackendCallContext {
    deadline: Instant,
    connect: AtomicDuration,
    dns: AtomicDuration,
    tls: AtomicDuration,
}

/// The duration of one phase of connecting, in nanoseconds. Zero if an existing connection was reused.
#[derive(Debug, Default)]
struct AtomicDuration(AtomicU64);

/// How long it took to establish the connection for one HTTP request.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectionTimings {
    pub connect: Duration,
    pub dns: Duration,
    pub tls: Duration,
}

impl AtomicDuration {
    fn store(&self, time: Duration) {
        self.0.store(time.as_nanos() as u64, Ordering::Relaxed);
    }

    fn take(&self) -> Duration {
        Duration::from_nanos(self.0.swap(0, Ordering::Relaxed))
    }
}

impl BackendCallContext {
    /// Returns the context of the call that is being polled, or `None` if the call is not instrumented.
    pub fn current() -> Option<Arc<BackendCallContext>> {
        CALL_CONTEXT.try_with(Arc::clone).ok()
    }

    /// Wraps `next`, so that each call runs with its own context.
    pub fn wrap(next: NextProxy) -> NextProxy {
        Arc::new(CallContextLayer(next))
    }

    pub fn is_past_deadline(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Returns the timings and resets them, because a call can make several HTTP requests.
    pub fn take_timings(&self) -> ConnectionTimings {
        ConnectionTimings {
            connect: self.connect.take(),
            dns: self.dns.take(),
            tls: self.tls.take(),
        }
    }

    pub fn record_connect(&self, duration: Duration) {
        self.connect.store(duration);
    }

    pub fn record_dns(&self, duration: Duration) {
        self.dns.store(duration);
    }

    pub fn record_tls(&self, duration: Duration) {
        self.tls.store(duration);
    }
}
