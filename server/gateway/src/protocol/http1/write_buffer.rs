//! Buffers the bytes that are waiting to be written to a connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::AsyncWrite;

/// Data up to this size is copied into the buffer after the head, so that one system call sends both.
const MAX_COPIED_BYTES: usize = 8 * 1024;
/// The buffer capacity that is retained for the next message.
const RETAINED_CAPACITY: usize = 4 * 1024;
/// Once this many bytes are buffered, they must be written before more data is accepted.
const FLUSH_THRESHOLD_BYTES: usize = 32 * 1024;

/// The pending output, in order: heads and small data in `inline`, then optionally one large chunk, which is not copied, and its
/// suffix.
#[derive(Debug, Default)]
pub struct WriteBuffer {
    inline: Vec<u8>,
    /// The number of bytes of `inline` that have been written.
    inline_written: usize,
    large: Bytes,
    suffix: &'static [u8],
    /// A wrapping count of all bytes written. A change shows that the peer is reading.
    total_written: usize,
}

impl WriteBuffer {
    /// The buffer to which heads are appended. Use it only while there [is room](Self::has_room).
    pub fn inline_mut(&mut self) -> &mut Vec<u8> {
        &mut self.inline
    }

    pub fn has_room(&self) -> bool {
        self.large.is_empty() && self.suffix.is_empty() && self.inline.len() < FLUSH_THRESHOLD_BYTES
    }

    pub fn is_empty(&self) -> bool {
        self.inline_written == self.inline.len() && self.large.is_empty() && self.suffix.is_empty()
    }

    pub fn total_written(&self) -> usize {
        self.total_written
    }

    /// Queues `data`, followed by `suffix`. Call it only while there [is room](Self::has_room).
    pub fn push(&mut self, data: Bytes, suffix: &'static [u8]) {
        if data.len() <= MAX_COPIED_BYTES {
            self.inline.extend_from_slice(&data);
            self.inline.extend_from_slice(suffix);
        } else {
            (self.large, self.suffix) = (data, suffix);
        }
    }

    /// Writes all pending bytes to `stream`.
    pub fn poll_write<S: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut S,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.is_empty() {
            let inline = &self.inline[self.inline_written..];
            let written = if self.large.is_empty() && self.suffix.is_empty() {
                Pin::new(&mut *stream).poll_write(cx, inline)
            } else {
                let slices = [inline, &self.large, self.suffix].map(IoSlice::new);
                Pin::new(&mut *stream).poll_write_vectored(cx, &slices)
            };
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, mut written: usize) {
        self.total_written = self.total_written.wrapping_add(written);
        let inline = written.min(self.inline.len() - self.inline_written);
        self.inline_written += inline;
        written -= inline;
        if self.inline_written == self.inline.len() {
            self.inline.clear();
            // Shrink the buffer: there can be many idle connections, and each would retain its allocation.
            self.inline.shrink_to(RETAINED_CAPACITY);
            self.inline_written = 0;
        }
        let large = written.min(self.large.len());
        self.large.advance(large);
        if large > 0 && self.large.is_empty() {
            // Even an empty slice keeps its allocation alive.
            self.large = Bytes::new();
        }
        self.suffix = &self.suffix[written - large..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A writer that accepts at most the given number of bytes per write.
    struct SlowWriter(usize, Vec<u8>);

    impl AsyncWrite for SlowWriter {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let accepted = bytes.len().min(self.0);
            self.1.extend_from_slice(&bytes[..accepted]);
            Poll::Ready(Ok(accepted))
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let all: Vec<u8> = slices.iter().flat_map(|it| it.iter().copied()).collect();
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
    fn partial_writes_preserve_all_bytes_and_their_order() {
        let large = "x".repeat(MAX_COPIED_BYTES + 1);
        for write_size in [1, 3, 1_000, 100_000] {
            let (mut out, mut writer) =
                (WriteBuffer::default(), SlowWriter(write_size, Vec::new()));
            let mut cx = Context::from_waker(std::task::Waker::noop());
            for _ in 0..2 {
                out.inline_mut().extend_from_slice(b"head ");
                out.push("small ".into(), b"end ");
                out.push(large.clone().into(), b" end");
                assert!(!out.has_room());
                let written = out.poll_write(&mut writer, &mut cx);
                assert!(matches!(written, Poll::Ready(Ok(()))));
                assert!(out.is_empty() && out.has_room());
            }
            let expected = format!("head small end {large} end").repeat(2);
            assert_eq!(String::from_utf8(writer.1).expect("text"), expected);
        }
    }

    #[test]
    fn written_data_is_released() {
        let data = Bytes::from("x".repeat(MAX_COPIED_BYTES + 1));
        let mut out = WriteBuffer::default();
        out.push(data.clone(), b"");
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let written = out.poll_write(&mut SlowWriter(1_000, Vec::new()), &mut cx);
        assert!(matches!(written, Poll::Ready(Ok(()))) && data.is_unique());
    }
}
