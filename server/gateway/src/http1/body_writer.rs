//! A message's body on its way out.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::Body;
use tokio::io::AsyncWrite;

use super::{BodyFraming, WriteBuffer};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A body, as far as it has not been sent.
#[derive(Debug)]
pub struct BodyWriter<B> {
    /// Dropped as soon as it has given everything: whoever waits for that hears of it before the other end sees the last byte.
    body: Option<B>,
    framing: Option<BodyFraming>,
    is_blocked: bool,
}

/// How far a body got into what goes out.
enum BufferFillStatus {
    Complete,
    /// There is no room for more.
    BufferFull,
    /// The body does not go on yet.
    BodyPending,
}

impl<B> BodyWriter<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    /// Without a sizing nothing of the body is sent.
    pub fn new(body: B, framing: Option<BodyFraming>) -> Self {
        let has_more = framing.is_some() && !body.is_end_stream();
        Self {
            body: Some(body).filter(|_| has_more),
            framing,
            is_blocked: false,
        }
    }

    /// Of an empty body.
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

    /// The body, unless it has given everything.
    pub fn body(&self) -> Option<&B> {
        self.body.as_ref()
    }

    /// Drops the rest of the body, and ends the message properly.
    pub fn end_early(&mut self) {
        self.body = None;
    }

    /// Sends what there is. Ready once all of it is out.
    pub fn poll<S: AsyncWrite + Unpin>(
        &mut self,
        out: &mut WriteBuffer,
        stream: &mut S,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.is_blocked = true;
        loop {
            let status = self.fill_buffer(out, cx);
            // Also before an error: the other end sees how far it came.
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
                return match is_complete {
                    true => Ok(BufferFillStatus::Complete),
                    false => Err(io::Error::other(
                        "the body is shorter than its declared length",
                    )),
                };
            };
            match Pin::new(&mut *body).poll_frame(cx) {
                Poll::Pending => return Ok(BufferFillStatus::BodyPending),
                Poll::Ready(None) => self.body = None,
                Poll::Ready(Some(Err(error))) => return Err(io::Error::other(error)),
                Poll::Ready(Some(Ok(frame))) => {
                    if let Ok(data) = frame.into_data() {
                        framing.push(data, out);
                    }
                    if body.is_end_stream() {
                        self.body = None;
                    }
                }
            }
        }
        Ok(BufferFillStatus::BufferFull)
    }
}
