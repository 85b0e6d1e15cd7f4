//! Distinguishes a client that has disconnected from one that has only closed its sending side, as `nc -N` does, and still awaits
//! its response.
//!
//! Both look like the end of the stream. So the bytes that every response begins with are sent ahead, one at a time: a closed
//! socket replies with a reset, which fails the next write.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::AsyncWrite;
use tokio::time::Instant;

use super::session::Http1Session;

const RESPONSE_PREFIX: &[u8; 7] = b"HTTP/1.";
/// The pause after each probe byte. The pauses grow, because the round-trip time is unknown.
const PAUSES_MS: [u64; 7] = [2, 10, 50, 250, 1_000, 5_000, 0];

#[derive(Default)]
pub(super) struct HalfCloseProbe {
    /// The bytes of the response that have been sent ahead.
    pub sent_bytes: usize,
    next_write: Option<Instant>,
}

impl HalfCloseProbe {
    /// Sends the probe bytes. Becomes ready only with a write error, which shows that the client has disconnected.
    pub fn poll<S: AsyncWrite + Unpin>(
        &mut self,
        session: &mut Http1Session<S>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(session.write_buffer.poll_write(&mut session.stream, cx))?;
            ready!(Pin::new(&mut session.stream).poll_flush(cx))?;
            let is_due = self.next_write.is_none() || session.has_expired(self.next_write, cx);
            let Some(&byte) = RESPONSE_PREFIX.get(self.sent_bytes).filter(|_| is_due) else {
                return Poll::Pending;
            };
            session.write_buffer.inline_mut().push(byte);
            self.next_write =
                Some(Instant::now() + Duration::from_millis(PAUSES_MS[self.sent_bytes]));
            self.sent_bytes += 1;
        }
    }
}
