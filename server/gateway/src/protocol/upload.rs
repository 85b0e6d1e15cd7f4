//! Measures how long a request waits for its client's body, so that a slow upload is not taken for a slow backend.

use std::fmt::Debug;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::protocol::client_wait::{ClientWait, SharedClientWait};
use crate::protocol::incoming::IncomingBody;

/// An upload is overdue after this share of the endpoint's timeout. It is below the 85 % after which a merge of several backends
/// times out.
const OVERDUE_SHARE: f64 = 0.8;

/// The waiting time of one request body.
#[derive(Clone, Debug)]
pub struct UploadMonitor {
    started: Instant,
    timeout: Duration,
    wait: Arc<dyn SharedClientWait>,
}

/// Is notified whenever an overdue upload continues or ends, before the body's reader sees that.
pub trait OverdueUploadListener: Debug + Send + Sync {
    /// Handles one notification.
    fn on_overdue(&mut self);
}

impl UploadMonitor {
    /// Starts to monitor a request that arrives now at an endpoint with this timeout. Returns the body to use instead.
    pub fn start(
        body: IncomingBody,
        timeout: Duration,
        listener: Option<Box<dyn OverdueUploadListener>>,
    ) -> (Self, IncomingBody) {
        let started = Instant::now();
        let new_monitor = |wait| Self {
            started,
            timeout,
            wait,
        };
        // The channel has a lock and an allocation already, so it times waits for a fraction of a wrapper's cost.
        if let (IncomingBody::Http1(receiver), None) = (&body, &listener) {
            return (new_monitor(receiver.time_waits()), body);
        }
        let wait = Arc::new(Mutex::new(ClientWait::default()));
        let monitor = new_monitor(wait.clone());
        let body = MonitoredBody {
            inner: body,
            wait,
            is_waiting: false,
            listener: listener.map(|it| (it, monitor.clone())),
        };
        (monitor, IncomingBody::Wrapped(Box::new(body)))
    }

    /// Whether the upload is slow, and the timeout is nearly used up.
    pub(crate) fn is_overdue(&self) -> bool {
        self.timing().is_overdue(self.timeout)
    }

    /// Whether the request's duration so far is due to its client.
    pub(crate) fn is_slow(&self) -> bool {
        self.timing().is_slow()
    }

    fn timing(&self) -> UploadTiming {
        let wait = self.wait.snapshot();
        UploadTiming {
            waited: wait.total(),
            since_last_wait: wait.time_since_end(),
            elapsed: self.started.elapsed(),
        }
    }
}

struct UploadTiming {
    waited: Duration,
    since_last_wait: Duration,
    elapsed: Duration,
}

impl UploadTiming {
    /// A backend that had the body for the last fifth of the time is responsible, or slow uploads would hide its hang.
    fn is_slow(&self) -> bool {
        self.waited >= self.elapsed / 2
            && self.since_last_wait <= self.elapsed.mul_f64(1.0 - OVERDUE_SHARE)
    }

    fn is_overdue(&self, timeout: Duration) -> bool {
        self.elapsed >= timeout.mul_f64(OVERDUE_SHARE) && self.is_slow()
    }
}

#[derive(Debug)]
struct MonitoredBody {
    inner: IncomingBody,
    wait: Arc<Mutex<ClientWait>>,
    is_waiting: bool,
    listener: Option<(Box<dyn OverdueUploadListener>, UploadMonitor)>,
}

impl MonitoredBody {
    fn set_waiting(&mut self, is_waiting: bool) {
        if std::mem::replace(&mut self.is_waiting, is_waiting) == is_waiting {
            return;
        }
        let mut wait = self.wait.lock();
        if is_waiting {
            return wait.begin();
        }
        wait.end();
        drop(wait);
        if let Some((listener, monitor)) = &mut self.listener
            && monitor.is_overdue()
        {
            listener.on_overdue();
        }
    }
}

impl Body for MonitoredBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.inner).poll_frame(cx);
        self.set_waiting(polled.is_pending());
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl Drop for MonitoredBody {
    fn drop(&mut self) {
        self.set_waiting(false);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;
    use crate::protocol::http1::body_channel;

    #[test]
    fn a_wait_lasts_until_data_the_end_or_the_drop_of_the_body() {
        for is_wrapped in [false, true] {
            for has_ended in [false, true] {
                let (sender, receiver) = body_channel(None, 0);
                let mut body = IncomingBody::Http1(receiver);
                if is_wrapped {
                    body = IncomingBody::Wrapped(Box::new(body));
                }
                let (monitor, mut body) = UploadMonitor::start(body, Duration::MAX, None);
                let is_waiting = || {
                    let before = monitor.timing().waited;
                    std::thread::sleep(Duration::from_millis(1));
                    monitor.timing().waited > before
                };
                let mut cx = Context::from_waker(Waker::noop());
                let mut is_ready = || Pin::new(&mut body).poll_frame(&mut cx).is_ready();
                assert!(!is_waiting());
                assert!(!is_ready() && is_waiting());
                sender.send("a".into());
                assert!(is_ready() && !is_waiting());
                assert!(!is_ready() && is_waiting());
                if has_ended {
                    sender.end(Ok(()));
                    assert!(is_ready() && !is_waiting());
                }
                drop(body);
                assert!(!is_waiting() && sender.is_receiver_dropped());
            }
        }
    }

    #[test]
    fn an_upload_is_overdue_only_if_it_took_most_of_the_timeout() {
        let s = Duration::from_secs;
        let is_overdue = |waited, since_last_wait, elapsed| {
            let timing = UploadTiming {
                waited: s(waited),
                since_last_wait: s(since_last_wait),
                elapsed: s(elapsed),
            };
            timing.is_overdue(s(10))
        };
        assert!(is_overdue(10, 0, 10));
        assert!(is_overdue(6, 1, 10));
        assert!(!is_overdue(7, 0, 7), "there is time left");
        assert!(!is_overdue(4, 0, 10), "the backend read slowly");
        assert!(!is_overdue(6, 4, 10), "the backend had time to respond");
    }
}
