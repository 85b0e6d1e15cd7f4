//! A stream wrapper that enforces the connection limiter's idle timeout and evictions.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep},
};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::ConnectionSlot;

/// A stream whose reads fail once the connection has gone too long without a request, or has been evicted for a new one.
#[derive(Debug)]
pub struct LimitedStream<T> {
    io: T,
    slot: Arc<ConnectionSlot>,
    evicted: Pin<Box<WaitForCancellationFutureOwned>>,
    idle_timer: Pin<Box<Sleep>>,
}

impl<T> LimitedStream<T> {
    pub fn new(io: T, slot: Arc<ConnectionSlot>) -> Self {
        Self {
            io,
            evicted: Box::pin(slot.evicted()),
            idle_timer: Box::pin(tokio::time::sleep_until(slot.idle_deadline())),
            slot,
        }
    }

    /// Returns this connection's slot in the limiter.
    pub fn slot(&self) -> &Arc<ConnectionSlot> {
        &self.slot
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for LimitedStream<T> {
    /// A server always has a read pending, so polling the idle timer here is enough to wake it when the timeout expires.
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.evicted.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        if let Poll::Ready(read) = Pin::new(&mut self.io).poll_read(cx, buffer) {
            return Poll::Ready(read);
        }
        while self.idle_timer.as_mut().poll(cx).is_ready() {
            let deadline = self.slot.idle_deadline();
            if deadline <= Instant::now() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            self.idle_timer.as_mut().reset(deadline);
        }
        Poll::Pending
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for LimitedStream<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
