//! A client's request body on its way to the backends.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};

use super::attempt::LazyBody;
use super::{BackendCallError, attribute_to_client};
use crate::protocol::body_buffer::{ReadBodyError, read_body};
use crate::protocol::incoming::IncomingBody;

/// The body of a client's request, on its way to the backends.
#[derive(Debug)]
pub enum ClientBody {
    Empty,
    Full(Option<Bytes>),
    /// The client's body, streamed as it arrives.
    Stream(IncomingBody),
    /// A streamed body that can be retried on another host as long as it is unread.
    Retryable(Box<LazyBody>),
}

impl From<IncomingBody> for ClientBody {
    fn from(body: IncomingBody) -> Self {
        if hyper::body::Body::is_end_stream(&body) {
            ClientBody::Empty
        } else {
            ClientBody::Stream(body)
        }
    }
}

impl ClientBody {
    /// Creates a buffered body, or `Empty` if there are no bytes.
    pub fn full(bytes: Bytes) -> Self {
        if bytes.is_empty() {
            ClientBody::Empty
        } else {
            ClientBody::Full(Some(bytes))
        }
    }

    pub fn is_none(&self) -> bool {
        matches!(self, ClientBody::Empty)
    }

    /// Buffers the whole body, so that it can be inspected and copied.
    pub async fn read(
        &mut self,
        deadline: tokio::time::Instant,
    ) -> Result<Bytes, BackendCallError> {
        let bytes = match std::mem::replace(self, ClientBody::Empty) {
            ClientBody::Empty => Bytes::new(),
            ClientBody::Full(bytes) => bytes.unwrap_or_default(),
            ClientBody::Stream(body) => read_until(body, deadline).await?,
            ClientBody::Retryable(body) => {
                let shared = body.shared();
                let bytes = read_until(IncomingBody::Wrapped(body), deadline).await?;
                shared.store(bytes.clone());
                bytes
            }
        };
        *self = ClientBody::full(bytes.clone());
        Ok(bytes)
    }

    /// Returns a copy of a buffered body, or an empty body if this one has not been buffered yet.
    pub fn copy(&self) -> Self {
        match self {
            ClientBody::Full(bytes) => ClientBody::Full(bytes.clone()),
            ClientBody::Empty | ClientBody::Stream(_) | ClientBody::Retryable(_) => {
                ClientBody::Empty
            }
        }
    }
}

async fn read_until(
    body: IncomingBody,
    deadline: tokio::time::Instant,
) -> Result<Bytes, BackendCallError> {
    let result = tokio::time::timeout_at(deadline, read_body(body)).await;
    result
        .map_err(|_| BackendCallError::Timeout)?
        .map_err(|error| match error {
            ReadBodyError::Budget(error) => BackendCallError::from_request_budget(error),
            ReadBodyError::Read(error) => attribute_to_client(BackendCallError::Body(error)),
        })
}

impl hyper::body::Body for ClientBody {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match &mut *self {
            ClientBody::Empty => Poll::Ready(None),
            ClientBody::Full(bytes) => {
                Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes))))
            }
            ClientBody::Stream(inner) => Pin::new(inner).poll_frame(cx),
            ClientBody::Retryable(inner) => Pin::new(inner).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            ClientBody::Empty => true,
            ClientBody::Full(bytes) => bytes.is_none(),
            ClientBody::Stream(inner) => inner.is_end_stream(),
            ClientBody::Retryable(inner) => inner.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ClientBody::Empty => SizeHint::with_exact(0),
            ClientBody::Full(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64)
            }
            ClientBody::Stream(inner) => inner.size_hint(),
            ClientBody::Retryable(inner) => inner.size_hint(),
        }
    }
}
