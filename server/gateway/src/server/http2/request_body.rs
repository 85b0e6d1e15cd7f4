//! The body of a request over HTTP/2, with the deadlines and the completeness check that hyper lacks.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::protocol::incoming::{BodyDeadlines, RequestBodyError};

/// After this many abandoned uploads, a connection is shut down gracefully. Otherwise h2 would later close it abruptly, and lose
/// the responses in flight.
pub(super) const MAX_ABANDONED_UPLOADS: usize = 1_000;

/// A body that was not read for this long may have exhausted the connection's flow-control window.
const MIN_PAUSE: Duration = Duration::from_millis(250);
/// The rest of a refused upload is discarded for this long before its stream is reset. A client that gets the reset together with
/// the response, such as curl 7.88, would lose the status.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(500);

/// The request bodies of one connection, which share its flow-control window.
#[derive(Debug, Default)]
pub(super) struct ConnectionUploads {
    /// The number of bodies that were dropped before their end, for example after a 429.
    abandoned: AtomicUsize,
    /// The number of bodies that are not being read at the moment, for example because of a slow backend.
    paused: AtomicUsize,
    last_resumed: Mutex<Option<Instant>>,
}

impl ConnectionUploads {
    pub(super) fn are_too_many_abandoned(&self) -> bool {
        self.abandoned.load(Ordering::Relaxed) >= MAX_ABANDONED_UPLOADS
    }

    /// Whether unread data may have kept the client from sending within the last `period`.
    fn may_have_blocked_client(&self, period: Duration) -> bool {
        let last_resumed = *self.last_resumed.lock();
        self.paused.load(Ordering::Relaxed) > 0
            || last_resumed.is_some_and(|it| it.elapsed() < period)
    }
}

/// Counts a body as paused until it is dropped.
#[derive(Debug)]
struct PauseGuard {
    uploads: Arc<ConnectionUploads>,
    since: Instant,
}

impl PauseGuard {
    fn new(uploads: &Arc<ConnectionUploads>) -> Self {
        uploads.paused.fetch_add(1, Ordering::Relaxed);
        Self {
            uploads: uploads.clone(),
            since: Instant::now(),
        }
    }
}

impl Drop for PauseGuard {
    fn drop(&mut self) {
        if self.since.elapsed() >= MIN_PAUSE {
            *self.uploads.last_resumed.lock() = Some(Instant::now());
        }
        self.uploads.paused.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(super) struct Http2RequestBody {
    /// `None` only while the body is dropped.
    inner: Option<hyper::body::Incoming>,
    deadlines: BodyDeadlines,
    timer: Option<Pin<Box<Sleep>>>,
    uploads: Arc<ConnectionUploads>,
    pause: Option<PauseGuard>,
}

impl Drop for Http2RequestBody {
    fn drop(&mut self) {
        let Some(mut rest) = self.inner.take().filter(|body| !body.is_end_stream()) else {
            return;
        };
        self.uploads.abandoned.fetch_add(1, Ordering::Relaxed);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let discarding = async move { while let Some(Ok(_)) = rest.frame().await {} };
            runtime.spawn(tokio::time::timeout(DISCARD_TIMEOUT, discarding));
        }
    }
}

impl Http2RequestBody {
    pub(super) fn new(
        inner: hyper::body::Incoming,
        deadlines: BodyDeadlines,
        uploads: Arc<ConnectionUploads>,
    ) -> Self {
        Self {
            inner: Some(inner),
            deadlines,
            timer: None,
            pause: Some(PauseGuard::new(&uploads)),
            uploads,
        }
    }

    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self
            .uploads
            .may_have_blocked_client(self.deadlines.stall_timeout())
        {
            self.deadlines.record_progress();
        }
        let deadline = self.deadlines.next();
        let timer = &mut self.timer;
        let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        timer.as_mut().reset(deadline);
        timer.as_mut().poll(cx)
    }
}

impl Body for Http2RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.pause = None;
        let Some(inner) = &mut self.inner else {
            return Poll::Ready(None);
        };
        let Poll::Ready(frame) = Pin::new(inner).poll_frame(cx) else {
            ready!(self.poll_deadline(cx));
            return Poll::Ready(Some(Err(RequestBodyError::Timeout.into())));
        };
        self.deadlines.record_progress();
        self.pause = (!self.is_end_stream()).then(|| PauseGuard::new(&self.uploads));
        // hyper ends a body normally on RST_STREAM with NO_ERROR, and the backend would take the truncated upload for a whole one.
        if frame.is_none() && !self.is_end_stream() {
            return Poll::Ready(Some(Err(RequestBodyError::Incomplete.into())));
        }
        Poll::Ready(frame).map_err(|_| RequestBodyError::Incomplete.into())
    }

    fn is_end_stream(&self) -> bool {
        self.inner.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}
