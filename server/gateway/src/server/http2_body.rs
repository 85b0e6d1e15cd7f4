//! The body of a request over HTTP/2, with the deadlines and the completeness check that hyper lacks.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::time::{Sleep, sleep_until};

use super::incoming::{BodyDeadlines, RequestBodyError};

/// After so many, a connection is shut down gracefully. h2 would close it later, and lose the responses under way.
pub(super) const MAX_ABANDONED_UPLOADS: usize = 1_000;

/// Counts the request bodies of one connection that were dropped before their end, as after a 429.
#[derive(Debug, Default)]
pub(super) struct AbandonedUploads(AtomicUsize);

impl AbandonedUploads {
    pub(super) fn is_at_limit(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= MAX_ABANDONED_UPLOADS
    }
}

#[derive(Debug)]
pub(super) struct Http2RequestBody {
    inner: hyper::body::Incoming,
    deadlines: BodyDeadlines,
    timer: Option<Pin<Box<Sleep>>>,
    abandoned: Arc<AbandonedUploads>,
}

impl Drop for Http2RequestBody {
    fn drop(&mut self) {
        if !self.inner.is_end_stream() {
            self.abandoned.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Http2RequestBody {
    pub(super) fn new(
        inner: hyper::body::Incoming,
        deadlines: BodyDeadlines,
        abandoned: Arc<AbandonedUploads>,
    ) -> Self {
        Self {
            inner,
            deadlines,
            timer: None,
            abandoned,
        }
    }

    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<()> {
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
        let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(cx) else {
            ready!(self.poll_deadline(cx));
            return Poll::Ready(Some(Err(RequestBodyError::Timeout.into())));
        };
        self.deadlines.record_progress();
        // hyper ends a body normally on RST_STREAM with NO_ERROR, and the backend would take the truncated upload for a whole one.
        if frame.is_none() && !self.inner.is_end_stream() {
            return Poll::Ready(Some(Err(RequestBodyError::Incomplete.into())));
        }
        Poll::Ready(frame).map_err(|_| RequestBodyError::Incomplete.into())
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
