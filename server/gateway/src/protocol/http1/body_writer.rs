//! Writes the body of a message to a connection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::Body;
use tokio::io::AsyncWrite;

use super::{BodyFraming, WriteBuffer};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Writes a body, and holds the part that has not been sent yet.
#[derive(Debug)]
pub struct BodyWriter<B> {
    /// The body is dropped as soon as it has yielded all its data, so that code that waits for the drop is notified before the
    /// peer sees the last byte.
    body: Option<B>,
    framing: Option<BodyFraming>,
    is_blocked: bool,
}

/// The result of moving body data into the write buffer.
enum BufferFillStatus {
    Complete,
    /// The write buffer has no room for more data.
    BufferFull,
    /// The body has no more data available yet.
    BodyPending,
}

impl<B> BodyWriter<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    /// Creates a writer. If `framing` is `None`, no part of the body is sent.
    pub fn new(body: B, framing: Option<BodyFraming>) -> Self {
        let has_more = framing.is_some() && !body.is_end_stream();
        Self {
            body: has_more.then_some(body),
            framing,
            is_blocked: false,
        }
    }

    /// Creates a writer for an empty body.
    pub fn empty(framing: Option<BodyFraming>) -> Self {
        Self {
            body: None,
            framing,
            is_blocked: false,
        }
    }

    /// Whether the last poll waited for the peer to read, rather than for the body.
    pub fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Whether the peer does not read, although the body has more to come.
    pub fn is_stalled(&self) -> bool {
        self.is_blocked && self.body.is_some()
    }

    /// The body, or `None` once it has yielded all its data.
    pub fn body(&self) -> Option<&B> {
        self.body.as_ref()
    }

    /// Drops the rest of the body, and ends the message properly.
    pub fn end_early(&mut self) {
        self.body = None;
    }

    /// Writes the available data. Ready once the whole body has been written and flushed.
    pub fn poll<S: AsyncWrite + Unpin>(
        &mut self,
        out: &mut WriteBuffer,
        stream: &mut S,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.is_blocked = true;
        loop {
            let status = self.fill_buffer(out, cx);
            // Write even if the body has failed, so that the peer receives the data up to the error.
            let written = out.poll_write(stream, cx);
            let status = status?;
            ready!(written)?;
            match status {
                BufferFillStatus::BufferFull => {}
                BufferFillStatus::Complete => return Pin::new(stream).poll_flush(cx),
                BufferFillStatus::BodyPending => {
                    ready!(Pin::new(&mut *stream).poll_flush(cx))?;
                    self.is_blocked = false;
                    return Poll::Pending;
                }
            }
        }
    }

    fn fill_buffer(
        &mut self,
        out: &mut WriteBuffer,
        cx: &mut Context<'_>,
    ) -> io::Result<BufferFillStatus> {
        while out.has_room() {
            let Some(framing) = &mut self.framing else {
                return Ok(BufferFillStatus::Complete);
            };
            let Some(body) = &mut self.body else {
                let is_complete = framing.end(out);
                self.framing = None;
                return if is_complete {
                    Ok(BufferFillStatus::Complete)
                } else {
                    Err(io::Error::other(
                        "the body is shorter than its declared length",
                    ))
                };
            };
            match Pin::new(&mut *body).poll_frame(cx) {
                Poll::Pending => return Ok(BufferFillStatus::BodyPending),
                Poll::Ready(None) => self.body = None,
                Poll::Ready(Some(Err(error))) => return Err(io::Error::other(error)),
                Poll::Ready(Some(Ok(frame))) => {
                    let data = frame.into_data().unwrap_or_default();
                    if body.is_end_stream() {
                        framing.push_last(data, out);
                        self.body = None;
                    } else {
                        framing.push(data, out);
                    }
                }
            }
        }
        Ok(BufferFillStatus::BufferFull)
    }
}
