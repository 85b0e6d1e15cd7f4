//! A message's body on its way out.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::Body;
use tokio::io::AsyncWrite;

use super::{Out, Sizing};

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A body, as far as it has not been sent.
#[derive(Debug)]
pub struct Sending<B> {
    /// Dropped as soon as it has given everything: whoever waits for that hears of it before the other end sees the last byte.
    body: Option<B>,
    sizing: Option<Sizing>,
    is_blocked: bool,
}

/// How far a body got into what goes out.
enum Put {
    All,
    /// There is no room for more.
    Full,
    /// The body does not go on yet.
    Waiting,
}

impl<B> Sending<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Failure>,
{
    /// Without a sizing nothing of the body is sent.
    pub fn new(body: B, sizing: Option<Sizing>) -> Self {
        let has_more = sizing.is_some() && !body.is_end_stream();
        Self {
            body: Some(body).filter(|_| has_more),
            sizing,
            is_blocked: false,
        }
    }

    /// Of an empty body.
    pub fn nothing(sizing: Option<Sizing>) -> Self {
        Self {
            body: None,
            sizing,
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
        out: &mut Out,
        stream: &mut S,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.is_blocked = true;
        loop {
            let put = self.put(out, cx);
            // Also before an error: the other end sees how far it came.
            let written = out.poll_write(stream, cx);
            let put = put?;
            ready!(written)?;
            match put {
                Put::Full => {}
                Put::All => return Pin::new(stream).poll_flush(cx),
                Put::Waiting => {
                    ready!(Pin::new(&mut *stream).poll_flush(cx))?;
                    self.is_blocked = false;
                    return Poll::Pending;
                }
            }
        }
    }

    fn put(&mut self, out: &mut Out, cx: &mut Context<'_>) -> io::Result<Put> {
        while out.has_room() {
            let Some(sizing) = &mut self.sizing else {
                return Ok(Put::All);
            };
            let Some(body) = &mut self.body else {
                let is_whole = sizing.end(out);
                self.sizing = None;
                return match is_whole {
                    true => Ok(Put::All),
                    false => Err(io::Error::other(
                        "the body is shorter than its declared length",
                    )),
                };
            };
            match Pin::new(&mut *body).poll_frame(cx) {
                Poll::Pending => return Ok(Put::Waiting),
                Poll::Ready(None) => self.body = None,
                Poll::Ready(Some(Err(error))) => return Err(io::Error::other(error)),
                Poll::Ready(Some(Ok(frame))) => {
                    if let Ok(data) = frame.into_data() {
                        sizing.push(data, out);
                    }
                    if body.is_end_stream() {
                        self.body = None;
                    }
                }
            }
        }
        Ok(Put::Full)
    }
}
