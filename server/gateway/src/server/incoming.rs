//! The body of a client's request, whatever protocol brings it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::time::Sleep;

use crate::http1::Upload;

/// An adapter around a client's body.
pub trait WrappedBody:
    Body<Data = Bytes, Error = io::Error> + std::fmt::Debug + Send + Sync + Unpin
{
}

impl<B: Body<Data = Bytes, Error = io::Error> + std::fmt::Debug + Send + Sync + Unpin> WrappedBody
    for B
{
}

/// A client's body, as it comes.
#[derive(Debug)]
pub enum Incoming {
    /// There is none.
    Nothing,
    Http1(Upload),
    /// With the moment when all of it must have come.
    Http2(hyper::body::Incoming, Option<Pin<Box<Sleep>>>),
    Wrapped(Box<dyn WrappedBody>),
}

impl Body for Incoming {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Incoming::Nothing => Poll::Ready(None),
            Incoming::Http1(upload) => Pin::new(upload).poll_frame(cx),
            Incoming::Wrapped(body) => Pin::new(body).poll_frame(cx),
            Incoming::Http2(body, until) => {
                let frame = Pin::new(body).poll_frame(cx).map_err(io::Error::other);
                let until = until.as_mut().filter(|_| frame.is_pending());
                match until.map(|until| until.as_mut().poll(cx)) {
                    Some(Poll::Ready(())) => Poll::Ready(Some(Err(late_body()))),
                    _ => frame,
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Incoming::Nothing => true,
            Incoming::Http1(upload) => upload.is_end_stream(),
            Incoming::Http2(body, _) => body.is_end_stream(),
            Incoming::Wrapped(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Incoming::Nothing => SizeHint::with_exact(0),
            Incoming::Http1(upload) => upload.size_hint(),
            Incoming::Http2(body, _) => body.size_hint(),
            Incoming::Wrapped(body) => body.size_hint(),
        }
    }
}

/// What whoever reads a body hears when `read_timeout` has passed.
pub(super) fn late_body() -> io::Error {
    let what = "the client took too long for its body";
    io::Error::new(io::ErrorKind::TimedOut, what)
}
