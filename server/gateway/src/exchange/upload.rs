//! Measures how long a request waits for its client's body, so that a slow upload is not taken for a slow backend.

use std::fmt::Debug;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::time::Instant;

use crate::server::IncomingBody;

/// An upload is overdue after this share of the endpoint's timeout. It is below the 85 % after which a merge of several backends
/// times out.
const OVERDUE_SHARE: f64 = 0.8;

/// The waiting time of one request body.
#[derive(Debug)]
pub struct UploadMonitor {
    started: Instant,
    timeout: Duration,
    wait: Mutex<ClientWait>,
}

#[derive(Debug, Default)]
struct ClientWait {
    /// The sum of the waits that have ended.
    total: Duration,
    since: Option<Instant>,
}

/// Is notified whenever an overdue upload continues or ends, before the body's reader sees that.
pub trait OverdueUploadListener: Debug + Send + Sync + Unpin + 'static {
    /// Handles one notification.
    fn on_overdue(&mut self);
}

impl OverdueUploadListener for () {
    fn on_overdue(&mut self) {}
}

impl UploadMonitor {
    /// Starts to monitor a request that arrives now at an endpoint with this timeout. Returns the body to use instead.
    pub fn wrap(
        body: IncomingBody,
        timeout: Duration,
        listener: impl OverdueUploadListener,
    ) -> (Arc<Self>, IncomingBody) {
        let monitor = Arc::new(Self {
            started: Instant::now(),
            timeout,
            wait: Mutex::default(),
        });
        let body = MonitoredBody {
            inner: body,
            monitor: monitor.clone(),
            listener,
        };
        (monitor, IncomingBody::Wrapped(Box::new(body)))
    }

    /// Whether the timeout is nearly used up, and the request has spent at least half of its time waiting for the client.
    pub(crate) fn is_overdue(&self) -> bool {
        is_overdue(self.waited(), self.started.elapsed(), self.timeout)
    }

    /// Whether the request has spent at least half of its time waiting for the client.
    pub(crate) fn is_slow(&self) -> bool {
        is_overdue(self.waited(), self.started.elapsed(), Duration::ZERO)
    }

    fn waited(&self) -> Duration {
        let wait = self.lock();
        wait.total + wait.since.map_or(Duration::ZERO, |it| it.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, ClientWait> {
        self.wait.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_overdue(waited: Duration, elapsed: Duration, timeout: Duration) -> bool {
    elapsed.as_secs_f64() >= timeout.as_secs_f64() * OVERDUE_SHARE && waited >= elapsed / 2
}

#[derive(Debug)]
struct MonitoredBody<L: OverdueUploadListener> {
    inner: IncomingBody,
    monitor: Arc<UploadMonitor>,
    listener: L,
}

impl<L: OverdueUploadListener> MonitoredBody<L> {
    fn end_wait(&mut self) {
        let mut wait = self.monitor.lock();
        let Some(since) = wait.since.take() else {
            return;
        };
        wait.total += since.elapsed();
        drop(wait);
        if self.monitor.is_overdue() {
            self.listener.on_overdue();
        }
    }
}

impl<L: OverdueUploadListener> Body for MonitoredBody<L> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.inner).poll_frame(cx);
        if polled.is_pending() {
            self.monitor.lock().since.get_or_insert_with(Instant::now);
        } else {
            self.end_wait();
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl<L: OverdueUploadListener> Drop for MonitoredBody<L> {
    fn drop(&mut self) {
        self.end_wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upload_is_overdue_only_if_it_took_most_of_the_timeout() {
        let s = Duration::from_secs;
        let is_overdue = |waited, elapsed| is_overdue(s(waited), s(elapsed), s(10));
        assert!(is_overdue(10, 10));
        assert!(is_overdue(6, 10));
        assert!(!is_overdue(7, 7), "there is time left");
        assert!(!is_overdue(4, 10), "the backend took longer");
    }
}
