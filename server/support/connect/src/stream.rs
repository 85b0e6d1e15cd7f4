//! An outgoing connection, with or without TLS and a proxy.

use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// A connection to a server.
pub enum OutboundStream {
    Tcp(TokioIo<TcpStream>),
    Tls(Box<TokioIo<TlsStream<TokioIo<OutboundStream>>>>),
    /// A connection to an HTTP proxy, which needs the absolute URL in each request.
    Proxied(Box<OutboundStream>),
}

impl OutboundStream {
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            OutboundStream::Tcp(io) => io.inner().local_addr(),
            OutboundStream::Tls(io) => io.inner().get_ref().0.inner().local_addr(),
            OutboundStream::Proxied(stream) => stream.local_addr(),
        }
    }

    /// Whether the kernel has received neither data nor a close on this socket. A normal read would only consult Tokio's
    /// readiness state, which is updated between tasks.
    pub fn has_no_pending_input(&self) -> bool {
        match self {
            OutboundStream::Tcp(io) => {
                let peeked = SockRef::from(io.inner()).peek(&mut [MaybeUninit::uninit()]);
                peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
            }
            OutboundStream::Tls(io) => io.inner().get_ref().0.inner().has_no_pending_input(),
            OutboundStream::Proxied(stream) => stream.has_no_pending_input(),
        }
    }
}

impl Connection for OutboundStream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(matches!(self, OutboundStream::Proxied(_)))
    }
}

impl Read for OutboundStream {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            OutboundStream::Tcp(io) => Pin::new(io).poll_read(cx, buffer),
            OutboundStream::Tls(io) => Pin::new(io).poll_read(cx, buffer),
            OutboundStream::Proxied(io) => Pin::new(io).poll_read(cx, buffer),
        }
    }
}

impl Write for OutboundStream {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            OutboundStream::Tcp(io) => Pin::new(io).poll_write(cx, bytes),
            OutboundStream::Tls(io) => Pin::new(io).poll_write(cx, bytes),
            OutboundStream::Proxied(io) => Pin::new(io).poll_write(cx, bytes),
        }
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            OutboundStream::Tcp(io) => Pin::new(io).poll_flush(cx),
            OutboundStream::Tls(io) => Pin::new(io).poll_flush(cx),
            OutboundStream::Proxied(io) => Pin::new(io).poll_flush(cx),
        }
    }

    #[inline]
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            OutboundStream::Tcp(io) => Pin::new(io).poll_shutdown(cx),
            OutboundStream::Tls(io) => Pin::new(io).poll_shutdown(cx),
            OutboundStream::Proxied(io) => Pin::new(io).poll_shutdown(cx),
        }
    }

    #[inline]
    fn is_write_vectored(&self) -> bool {
        match self {
            OutboundStream::Tcp(io) => io.is_write_vectored(),
            OutboundStream::Tls(io) => io.is_write_vectored(),
            OutboundStream::Proxied(io) => io.is_write_vectored(),
        }
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            OutboundStream::Tcp(io) => Pin::new(io).poll_write_vectored(cx, slices),
            OutboundStream::Tls(io) => Pin::new(io).poll_write_vectored(cx, slices),
            OutboundStream::Proxied(io) => Pin::new(io).poll_write_vectored(cx, slices),
        }
    }
}
