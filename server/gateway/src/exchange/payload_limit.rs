//! `max_payload`: rejects a request body by its declared length, or else cuts it off when it passes the limit.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Response, StatusCode};
use hyper::body::{Body as _, Frame};

use super::{ClientRequest, GatewayBody, NextResponder, Responder};
use crate::base::memory_budget::ExceededLimit;
use crate::exchange::encoding::render;
use crate::monitoring::samples::RejectionReason;
use crate::protocol::incoming::IncomingBody;
use crate::upstream::client::{BackendCallError, ClientBody, PayloadTooLargeError};

struct PayloadLimit {
    limit: ExceededLimit,
    next: NextResponder,
}

#[derive(Debug)]
struct LimitedBody {
    inner: IncomingBody,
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

impl Responder for PayloadLimit {
    fn respond(&self, mut request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let (size, limit) = (request.body.size_hint(), self.limit);
        if size.lower() > limit.bytes as u64 {
            let message = BackendCallError::BodyTooLarge(limit).to_string();
            let response = render::rejection(StatusCode::PAYLOAD_TOO_LARGE, message);
            return std::future::ready(RejectionReason::BodyTooLarge.mark(response)).boxed();
        }
        request.body = match request.body {
            ClientBody::Stream(inner) if size.exact().is_none() => {
                let body = LimitedBody {
                    inner,
                    limit,
                    received_bytes: 0,
                };
                ClientBody::Stream(IncomingBody::Wrapped(Box::new(body)))
            }
            other => other,
        };
        self.next.respond(request)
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
