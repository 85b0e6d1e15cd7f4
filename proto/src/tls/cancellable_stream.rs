//! A TCP stream that a cancellation token can abort.

use std::{
    fmt,
    future::Future,
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::server::{Connected, TcpConnectInfo};

/// A connection that is aborted when the server stops or no longer trusts the client. Otherwise peers would keep using a stopped
/// manager for as long as its process runs.
pub struct CancellableStream {
    io: TcpStream,
    stopped: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// Cancels the token on drop, so that the code that tracks this connection sees that it has closed.
    _cancel_on_drop: DropGuard,
}

impl fmt::Debug for CancellableStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CancellableStream")
            .field("io", &self.io)
            .finish_non_exhaustive()
    }
}

impl CancellableStream {
    /// Wraps `io` so that cancelling `stop` aborts it. Dropping the stream cancels `stop` as well.
    pub fn new(io: TcpStream, stop: CancellationToken) -> Self {
        Self {
            io,
            stopped: Box::pin(stop.clone().cancelled_owned()),
            _cancel_on_drop: stop.drop_guard(),
        }
    }
}

impl Connected for CancellableStream {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.io.connect_info()
    }
}

impl AsyncRead for CancellableStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // A server always has a read pending, so polling here is enough to wake it on cancellation.
        if self.stopped.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl AsyncWrite for CancellableStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        content: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, content)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        content: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, content)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
