//! What is on its way to the other end.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::AsyncWrite;

/// Data up to this size is copied behind a head, so that one call to the system sends both.
const COPIED: usize = 8 * 1024;
/// Room that stays for the next message.
const KEPT: usize = 4 * 1024;
/// More than this goes out before there is room for the next piece.
const ENOUGH: usize = 32 * 1024;

/// Bytes in their order: heads and small data, then perhaps one large piece with what ends it.
#[derive(Debug, Default)]
pub struct Out {
    small: Vec<u8>,
    /// Of the small ones.
    written: usize,
    large: Bytes,
    end: &'static [u8],
    /// Changes whenever the peer takes data.
    total_written: usize,
}

impl Out {
    /// Where heads are written. Only while there [is room](Self::has_room).
    pub fn small(&mut self) -> &mut Vec<u8> {
        &mut self.small
    }

    pub fn has_room(&self) -> bool {
        self.large.is_empty() && self.end.is_empty() && self.small.len() < ENOUGH
    }

    pub fn is_empty(&self) -> bool {
        self.written == self.small.len() && self.large.is_empty() && self.end.is_empty()
    }

    pub fn total_written(&self) -> usize {
        self.total_written
    }

    /// Adds data, and what ends it. Only while there [is room](Self::has_room).
    pub fn push(&mut self, data: Bytes, end: &'static [u8]) {
        if data.len() <= COPIED {
            self.small.extend_from_slice(&data);
            self.small.extend_from_slice(end);
        } else {
            (self.large, self.end) = (data, end);
        }
    }

    /// Writes everything.
    pub fn poll_write<S: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.is_empty() {
            let small = &self.small[self.written..];
            let written = match self.large.is_empty() {
                true if self.end.is_empty() => Pin::new(&mut *stream).poll_write(cx, small),
                _ => {
                    let parts = [small, &self.large, self.end].map(IoSlice::new);
                    Pin::new(&mut *stream).poll_write_vectored(cx, &parts)
                }
            };
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.forget(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn forget(&mut self, mut written: usize) {
        self.total_written = self.total_written.wrapping_add(written);
        let small = written.min(self.small.len() - self.written);
        self.written += small;
        written -= small;
        if self.written == self.small.len() {
            self.small.clear();
            // Idle connections are many, and keep what they have.
            self.small.shrink_to(KEPT);
            self.written = 0;
        }
        let large = written.min(self.large.len());
        self.large.advance(large);
        if large > 0 && self.large.is_empty() {
            // Even an empty slice keeps its allocation alive.
            self.large = Bytes::new();
        }
        self.end = &self.end[written - large..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes so many bytes at a time.
    struct Slow(usize, Vec<u8>);

    impl AsyncWrite for Slow {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let taken = bytes.len().min(self.0);
            self.1.extend_from_slice(&bytes[..taken]);
            Poll::Ready(Ok(taken))
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            parts: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let all: Vec<u8> = parts.iter().flat_map(|it| it.iter().copied()).collect();
            self.poll_write(cx, &all)
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn everything_goes_out_in_its_order_however_little_is_taken() {
        let large = "x".repeat(COPIED + 1);
        for piece in [1, 3, 1_000, 100_000] {
            let (mut out, mut slow) = (Out::default(), Slow(piece, Vec::new()));
            let mut cx = Context::from_waker(std::task::Waker::noop());
            for _ in 0..2 {
                out.small().extend_from_slice(b"head ");
                out.push("small ".into(), b"end ");
                out.push(large.clone().into(), b" end");
                assert!(!out.has_room());
                let written = out.poll_write(&mut slow, &mut cx);
                assert!(matches!(written, Poll::Ready(Ok(()))));
                assert!(out.is_empty() && out.has_room());
            }
            let expected = format!("head small end {large} end").repeat(2);
            assert_eq!(String::from_utf8(slow.1).expect("text"), expected);
        }
    }

    #[test]
    fn written_data_is_released() {
        let data = Bytes::from("x".repeat(COPIED + 1));
        let mut out = Out::default();
        out.push(data.clone(), b"");
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let written = out.poll_write(&mut Slow(1_000, Vec::new()), &mut cx);
        assert!(matches!(written, Poll::Ready(Ok(()))) && data.is_unique());
    }
}
