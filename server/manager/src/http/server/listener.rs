//! The HTTP listener. It disconnects clients that stop reading, whose connections would otherwise stay open forever.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    body::{Body, Bytes, HttpBody},
    extract::{ConnectInfo, Request, connect_info::Connected},
    middleware::Next,
    response::Response,
    serve::{IncomingStream, Listener},
};
use hyper::body::{Frame, SizeHint};
use krakend_system::connection_limit::{ActiveRequestGuard, ConnectionSlot, LimitedStream};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpSocket, TcpStream},
    sync::mpsc,
    time::Sleep,
};
use tokio_rustls::server::TlsStream;

/// How long a connection may make no progress in sending a response or receiving a request body.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The size of the socket's send buffer. With the kernel's automatic sizing, a thousand stalled clients would cost gigabytes.
const SEND_BUFFER_BYTES: u32 = 128 * 1024;

/// Listens on `host:port`.
///
/// # Errors
/// Returns the last error if none of the host's addresses can be bound.
pub async fn bind(address: &str) -> io::Result<TcpListener> {
    let mut last_error = None;
    for address in tokio::net::lookup_host(address).await? {
        match bind_one(address) {
            Ok(listener) => return Ok(listener),
            Err(error) => last_error = Some(error),
        }
    }
    Err(last_error.unwrap_or_else(|| io::Error::other("the name has no address")))
}

fn bind_one(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    // Accepted connections inherit the buffer size.
    socket.set_send_buffer_size(SEND_BUFFER_BYTES)?;
    socket.bind(address)?;
    socket.listen(1_024)
}

/// A listener whose connections are closed if their writes stall or they stay idle for too long.
pub struct HttpListener {
    /// Connections that are plain, or whose TLS handshake is complete.
    connections: mpsc::Receiver<AcceptedConnection>,
    address: SocketAddr,
    dropped: Arc<AtomicU64>,
}

/// A connection, its peer's address and its slot in the connection limiter.
pub type AcceptedConnection = (MaybeTlsStream, SocketAddr, Arc<ConnectionSlot>);

impl HttpListener {
    /// `dropped` counts the clients that were disconnected for not reading.
    pub fn new(
        connections: mpsc::Receiver<AcceptedConnection>,
        address: SocketAddr,
        dropped: Arc<AtomicU64>,
    ) -> Self {
        Self {
            connections,
            address,
            dropped,
        }
    }
}

impl Listener for HttpListener {
    type Io = WriteTimeoutStream<LimitedStream<MaybeTlsStream>>;
    type Addr = PeerInfo;

    async fn accept(&mut self) -> (Self::Io, PeerInfo) {
        let Some((connection, address, slot)) = self.connections.recv().await else {
            // The manager is shutting down.
            return std::future::pending().await;
        };
        let peer = PeerInfo {
            address,
            is_tls: matches!(connection, MaybeTlsStream::Tls(_)),
            slot: Some(slot.clone()),
        };
        let limited = LimitedStream::new(connection, slot);
        (
            WriteTimeoutStream::new(limited, STALL_TIMEOUT, self.dropped.clone()),
            peer,
        )
    }

    fn local_addr(&self) -> io::Result<PeerInfo> {
        Ok(PeerInfo {
            address: self.address,
            is_tls: false,
            slot: None,
        })
    }
}

/// Information about the client end of a connection.
#[derive(Clone, Debug)]
pub struct PeerInfo {
    pub address: SocketAddr,
    pub is_tls: bool,
    /// The connection's slot in the connection limiter.
    pub slot: Option<Arc<ConnectionSlot>>,
}

impl Connected<IncomingStream<'_, HttpListener>> for PeerInfo {
    fn connect_info(stream: IncomingStream<'_, HttpListener>) -> Self {
        stream.remote_addr().clone()
    }
}

/// Middleware that marks the connection as busy until the response body ends, so that an open event stream never counts as idle.
pub async fn track_active_request(request: Request, next: Next) -> Response {
    let peer = request.extensions().get::<ConnectInfo<PeerInfo>>();
    let slot = peer.and_then(|peer| peer.0.slot.as_ref());
    let guard = slot.map(|slot| slot.begin_request());
    let response = next.run(request).await;
    response.map(|body| {
        Body::new(TrackedBody {
            body,
            _guard: guard,
        })
    })
}

struct TrackedBody {
    body: Body,
    _guard: Option<ActiveRequestGuard>,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A connection, plain or with TLS.
pub enum MaybeTlsStream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

macro_rules! on_stream {
    ($wire:expr, $stream:ident => $call:expr) => {
        match &mut *$wire {
            MaybeTlsStream::Plain(stream) => {
                let $stream = Pin::new(stream);
                $call
            }
            MaybeTlsStream::Tls(stream) => {
                let $stream = Pin::new(stream);
                $call
            }
        }
    };
}

impl AsyncRead for MaybeTlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        on_stream!(self, stream => stream.poll_read(cx, buffer))
    }
}

impl AsyncWrite for MaybeTlsStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        on_stream!(self, stream => stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        on_stream!(self, stream => stream.poll_write_vectored(cx, buffers))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_stream!(self, stream => stream.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_stream!(self, stream => stream.poll_shutdown(cx))
    }
}

/// A stream wrapper that fails a write that makes no progress within `timeout`.
pub struct WriteTimeoutStream<T> {
    inner: T,
    timeout: Duration,
    /// The timer that runs while a write is blocked.
    timer: Option<Pin<Box<Sleep>>>,
    dropped: Arc<AtomicU64>,
}

impl<T> WriteTimeoutStream<T> {
    fn new(inner: T, timeout: Duration, dropped: Arc<AtomicU64>) -> Self {
        Self {
            inner,
            timeout,
            timer: None,
            dropped,
        }
    }

    fn check_timeout<R>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        if written.is_ready() {
            self.timer = None;
            return written;
        }
        let timeout = self.timeout;
        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
        if timer.as_mut().poll(cx).is_pending() {
            return Poll::Pending;
        }
        self.dropped.fetch_add(1, Ordering::Relaxed);
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the client read nothing for {timeout:?}"),
        )))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for WriteTimeoutStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for WriteTimeoutStream<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(cx, bytes);
        self.check_timeout(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, buffers);
        self.check_timeout(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.inner).poll_flush(cx);
        self.check_timeout(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_reader_that_never_reads_is_hung_up_on() {
        let (server, _client) = tokio::io::duplex(64);
        let dropped = Arc::new(AtomicU64::new(0));
        let mut stream =
            WriteTimeoutStream::new(server, Duration::from_millis(50), dropped.clone());
        stream.write_all(&[0; 64]).await.expect("it fits");
        let error = stream.write_all(&[0; 1]).await.expect_err("nobody reads");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(dropped.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn a_slow_reader_that_makes_progress_stays_connected() {
        const STALL_TIMEOUT: Duration = Duration::from_secs(2);
        let (server, mut client) = tokio::io::duplex(64);
        let mut stream = WriteTimeoutStream::new(server, STALL_TIMEOUT, Arc::default());
        let reader = tokio::spawn(async move {
            let mut buffer = [0; 64];
            for _ in 0..12 {
                // The total time exceeds the timeout, but each single pause is shorter.
                tokio::time::sleep(STALL_TIMEOUT / 10).await;
                client.read_exact(&mut buffer).await.expect("written");
            }
        });
        stream
            .write_all(&[0; 768])
            .await
            .expect("it is slow, not gone");
        reader.await.expect("it has read all");
    }
}
