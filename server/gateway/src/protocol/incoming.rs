//! The body of a client's request, for both HTTP/1 and HTTP/2.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use hyper::body::{Body, Frame, SizeHint};
use tokio::time::Instant;

use crate::protocol::http1::BodyReceiver;

/// An HTTP/2 body, or an adapter around a client's body.
pub trait WrappedBody:
    Body<Data = Bytes, Error = io::Error> + std::fmt::Debug + Send + Sync + Unpin
{
}

impl<B: Body<Data = Bytes, Error = io::Error> + std::fmt::Debug + Send + Sync + Unpin> WrappedBody
    for B
{
}

/// A client's request body, streamed as it arrives.
#[derive(Debug)]
pub enum IncomingBody {
    /// The request has no body.
    Empty,
    Http1(BodyReceiver),
    Wrapped(Box<dyn WrappedBody>),
}

impl IncomingBody {
    /// Whether reading the body may have to wait for the client.
    pub fn may_stall(&self) -> bool {
        match self {
            IncomingBody::Empty => false,
            IncomingBody::Http1(receiver) => !receiver.has_arrived(),
            IncomingBody::Wrapped(_) => true,
        }
    }
}

impl Body for IncomingBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            IncomingBody::Empty => Poll::Ready(None),
            IncomingBody::Http1(receiver) => Pin::new(receiver).poll_frame(cx),
            IncomingBody::Wrapped(body) => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            IncomingBody::Empty => true,
            IncomingBody::Http1(receiver) => receiver.is_end_stream(),
            IncomingBody::Wrapped(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            IncomingBody::Empty => SizeHint::with_exact(0),
            IncomingBody::Http1(receiver) => receiver.size_hint(),
            IncomingBody::Wrapped(body) => body.size_hint(),
        }
    }
}

/// A failure of a request body that its client has caused, and for which no backend must be blamed.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum RequestBodyError {
    /// The client has exceeded `read_timeout`, or has stopped in the middle of its body.
    #[error("the client took too long to send the request body")]
    Timeout,
    /// A chunk or a trailer is invalid.
    #[error("the chunked encoding of the request body is malformed")]
    Malformed,
    /// The client has reset its HTTP/2 stream, or has sent another length than it declared.
    #[error("the request body is incomplete")]
    Incomplete,
}

impl RequestBodyError {
    /// The status of the response.
    pub fn status(self) -> StatusCode {
        match self {
            Self::Timeout => StatusCode::REQUEST_TIMEOUT,
            Self::Malformed | Self::Incomplete => StatusCode::BAD_REQUEST,
        }
    }
}

impl From<RequestBodyError> for io::Error {
    fn from(error: RequestBodyError) -> Self {
        let kind = match error {
            RequestBodyError::Timeout => io::ErrorKind::TimedOut,
            RequestBodyError::Malformed => io::ErrorKind::InvalidData,
            RequestBodyError::Incomplete => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}

/// The deadlines for a request body. A stall counts only while the body's reader waits, so a slow backend is not blamed on the client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodyDeadlines {
    /// The time at which `read_timeout` expires.
    read_deadline: Option<Instant>,
    stall_timeout: Duration,
    stall_deadline: Option<Instant>,
}

impl BodyDeadlines {
    pub(crate) fn new(read_deadline: Option<Instant>, stall_timeout: Duration) -> Self {
        Self {
            read_deadline,
            stall_timeout,
            stall_deadline: None,
        }
    }

    /// The deadline by which the next data must arrive.
    pub(crate) fn next(&mut self) -> Instant {
        let new_deadline = || Instant::now() + self.stall_timeout;
        let stall_deadline = *self.stall_deadline.get_or_insert_with(new_deadline);
        self.read_deadline
            .map_or(stall_deadline, |it| it.min(stall_deadline))
    }

    pub(crate) fn stall_timeout(&self) -> Duration {
        self.stall_timeout
    }

    pub(crate) fn record_progress(&mut self) {
        self.stall_deadline = None;
    }
}

/// Marks the first request of an HTTP/1 connection.
#[derive(Clone, Copy, Debug)]
pub struct NewConnection;
