//! `max_payload`: rejects a request body by its declared length, or else cuts it off when it passes the limit.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Response, StatusCode};
use hyper::body::{Body as _, Frame};

use super::body::{Body, ClientBody};
use super::client::CallError;
use super::exchange::{NextResponder, Responder, Visit};
use super::render;
use crate::memory_budget::ExceededLimit;
use crate::server::Incoming;

struct PayloadLimit {
    limit: ExceededLimit,
    next: NextResponder,
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct PayloadTooLargeError(ExceededLimit);

#[derive(Debug)]
struct LimitedBody {
    inner: Incoming,
    limit: ExceededLimit,
    received_bytes: usize,
}

/// `max_bytes` is 0 for no limit.
pub fn wrap(max_bytes: u64, next: NextResponder) -> NextResponder {
    if max_bytes == 0 {
        return next;
    }
    let limit = ExceededLimit {
        setting: "max_payload",
        bytes: usize::try_from(max_bytes).unwrap_or(usize::MAX),
    };
    Arc::new(PayloadLimit { limit, next })
}

/// Turns an error that the limit has caused into [`CallError::BodyTooLarge`], so that no backend is blamed for it.
pub fn attribute(error: CallError) -> CallError {
    let mut cause: Option<&(dyn Error + 'static)> = match &error {
        CallError::Body(cause) => Some(&**cause),
        CallError::Exchange(cause) => Some(cause),
        _ => None,
    };
    while let Some(current) = cause {
        if let Some(PayloadTooLargeError(limit)) = current.downcast_ref() {
            return CallError::BodyTooLarge(*limit);
        }
        // The `source` of an `io::Error` skips the error that it wraps.
        cause = match current.downcast_ref::<io::Error>() {
            Some(wrapper) => wrapper.get_ref().map(|it| it as &(dyn Error + 'static)),
            None => current.source(),
        };
    }
    error
}

impl Responder for PayloadLimit {
    fn respond(&self, mut visit: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        let (size, limit) = (visit.body.size_hint(), self.limit);
        if size.lower() > limit.bytes as u64 {
            let message = CallError::BodyTooLarge(limit).to_string();
            return std::future::ready(render::refusal(StatusCode::PAYLOAD_TOO_LARGE, message))
                .boxed();
        }
        visit.body = match visit.body {
            ClientBody::Stream(inner) if size.exact().is_none() => {
                let body = LimitedBody {
                    inner,
                    limit,
                    received_bytes: 0,
                };
                ClientBody::Stream(Incoming::Wrapped(Box::new(body)))
            }
            other => other,
        };
        self.next.respond(visit)
    }
}

impl hyper::body::Body for LimitedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx)?);
        self.received_bytes += frame
            .as_ref()
            .and_then(Frame::data_ref)
            .map_or(0, Bytes::len);
        if self.received_bytes > self.limit.bytes {
            return Poll::Ready(Some(Err(io::Error::other(PayloadTooLargeError(
                self.limit,
            )))));
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}
