//! The task-local context of an in-flight backend call: its deadline and its connection timings.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

tokio::task_local! {
    static CALL_CONTEXT: Arc<BackendCallContext>;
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

    /// Runs a call with a context of its own.
    pub fn scope<F: Future>(deadline: Instant, call: F) -> impl Future<Output = F::Output> {
        let context = BackendCallContext {
            deadline,
            connect: AtomicDuration::default(),
            dns: AtomicDuration::default(),
            tls: AtomicDuration::default(),
        };
        CALL_CONTEXT.scope(Arc::new(context), call)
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
