//! What is known of a call to a backend while it is on its way: until when, and how long its connection took.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::engine::{Answer, CallError, NextProxy, Proxy, Request};

tokio::task_local! {
    static UNDERWAY: Arc<Underway>;
}

struct Known(NextProxy);

impl Proxy for Known {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        let underway = Underway {
            deadline: request.deadline,
            connecting: Step::default(),
            resolving: Step::default(),
            securing: Step::default(),
        };
        let call = self.0.call(request);
        UNDERWAY.scope(Arc::new(underway), call).boxed()
    }
}

#[derive(Debug)]
pub struct Underway {
    deadline: Instant,
    connecting: Step,
    resolving: Step,
    securing: Step,
}

/// A step of a new connection, in nanoseconds; zero where a connection was there already.
#[derive(Debug, Default)]
struct Step(AtomicU64);

/// What the connection of one exchange took.
#[derive(Clone, Copy, Debug, Default)]
pub struct Took {
    pub connecting: Duration,
    pub resolving: Duration,
    pub securing: Duration,
}

impl Step {
    fn took(&self, time: Duration) {
        self.0.store(time.as_nanos() as u64, Ordering::Relaxed);
    }

    fn take(&self) -> Duration {
        Duration::from_nanos(self.0.swap(0, Ordering::Relaxed))
    }
}

impl Underway {
    /// Of the call that is being polled; `None` where nobody wants to know.
    pub fn current() -> Option<Arc<Underway>> {
        UNDERWAY.try_with(Arc::clone).ok()
    }

    /// Calls that are known of.
    pub fn around(next: NextProxy) -> NextProxy {
        Arc::new(Known(next))
    }

    pub fn is_late(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Each exchange of a call has its own.
    pub fn take(&self) -> Took {
        Took {
            connecting: self.connecting.take(),
            resolving: self.resolving.take(),
            securing: self.securing.take(),
        }
    }

    pub fn connected(&self, took: Duration) {
        self.connecting.took(took);
    }

    pub fn resolved(&self, took: Duration) {
        self.resolving.took(took);
    }

    pub fn secured(&self, took: Duration) {
        self.securing.took(took);
    }
}
