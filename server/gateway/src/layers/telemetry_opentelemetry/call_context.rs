//! What is known of a call to a backend while it is on its way: until when, and how long its connection took.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::engine::{BackendCallError, NextProxy, Proxy, ProxyRequest, ProxyResponse};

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

/// A step of a new connection, in nanoseconds; zero where a connection was there already.
#[derive(Debug, Default)]
struct AtomicDuration(AtomicU64);

/// What the connection of one exchange took.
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
    /// Of the call that is being polled; `None` where nobody wants to know.
    pub fn current() -> Option<Arc<BackendCallContext>> {
        CALL_CONTEXT.try_with(Arc::clone).ok()
    }

    /// Calls that are known of.
    pub fn wrap(next: NextProxy) -> NextProxy {
        Arc::new(CallContextLayer(next))
    }

    pub fn is_past_deadline(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Each exchange of a call has its own.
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
