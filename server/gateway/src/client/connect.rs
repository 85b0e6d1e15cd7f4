//! Opens connections to backends, directly or through a proxy, with or without TLS.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Uri;
use http::uri::Scheme;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower_service::Service;

use super::proxies::{ForwardProxies, ProxyScheme};
use super::resolve::TimedDnsResolver;
use super::tls;
use crate::config::{ClientTlsConfig, TransportConfig};
use crate::layers::BackendCallContext;

/// As in KrakenD, this timeout is fixed: the configuration does not affect it.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// TLS could not be set up on a connection.
#[derive(Debug, thiserror::Error)]
#[error("the TLS handshake failed")]
pub(super) struct TlsHandshakeError(#[source] BoxError);

/// Opens connections to backends. Clones share the TLS configuration.
#[derive(Clone)]
pub struct BackendConnector {
    tcp: HttpConnector<TimedDnsResolver>,
    tls: Arc<LazyTlsConfig>,
    proxies: Arc<ForwardProxies>,
}

/// The TLS client configuration. It is loaded on first use, because most backends do not use TLS.
struct LazyTlsConfig {
    settings: Option<ClientTlsConfig>,
    config: OnceCell<Arc<ClientConfig>>,
}

impl BackendConnector {
    pub fn new(transport: &TransportConfig, proxies: Arc<ForwardProxies>) -> Self {
        let mut tcp = HttpConnector::new_with_resolver(TimedDnsResolver::new());
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(transport.dialer_timeout);
        tcp.set_happy_eyeballs_timeout(transport.dialer_fallback_delay);
        tcp.set_keepalive(transport.dialer_keep_alive);
        tcp.set_keepalive_interval(transport.dialer_keep_alive);
        BackendConnector {
            tcp,
            tls: Arc::new(LazyTlsConfig {
                settings: transport.tls.clone(),
                config: OnceCell::new(),
            }),
            proxies,
        }
    }

    async fn connect(mut self, uri: Uri) -> Result<BackendStream, BoxError> {
        let proxies = self.proxies.clone();
        let Some(proxy) = proxies.for_uri(&uri) else {
            return self.connect_directly(uri).await;
        };
        let is_tls = uri.scheme() == Some(&Scheme::HTTPS);
        match proxy.kind {
            ProxyScheme::Socks => {
                let mut socks = SocksV5::new(proxy.address.clone(), self.tcp.clone());
                if let Some((user, password)) = &proxy.credentials {
                    socks = socks.with_auth(user.clone(), password.clone());
                }
                let stream = BackendStream::Tcp(socks.call(uri.clone()).await?);
                if is_tls {
                    self.start_tls(stream, &uri).await
                } else {
                    Ok(stream)
                }
            }
            ProxyScheme::Http if is_tls => {
                let mut tunnel = Tunnel::new(proxy.address.clone(), self.clone().without_proxies());
                if let Some(authorization) = &proxy.authorization {
                    tunnel = tunnel.with_auth(authorization.clone());
                }
                let stream = tunnel.call(uri.clone()).await?;
                self.start_tls(stream, &uri).await
            }
            ProxyScheme::Http => {
                let stream = self.connect_directly(proxy.address.clone()).await?;
                Ok(BackendStream::Proxied(Box::new(stream)))
            }
        }
    }

    fn without_proxies(mut self) -> Self {
        self.proxies = Arc::default();
        self
    }

    async fn connect_directly(&mut self, uri: Uri) -> Result<BackendStream, BoxError> {
        let stream = self.tcp.call(uri.clone()).await?;
        // Ignore a failure: the connection also works without this socket option.
        let _ = crate::send_buffer::limit_unsent(stream.inner());
        let stream = BackendStream::Tcp(stream);
        if uri.scheme() == Some(&Scheme::HTTPS) {
            self.start_tls(stream, &uri).await
        } else {
            Ok(stream)
        }
    }

    async fn start_tls(&self, stream: BackendStream, uri: &Uri) -> Result<BackendStream, BoxError> {
        Ok(self
            .handshake(stream, uri)
            .await
            .map_err(TlsHandshakeError)?)
    }

    async fn handshake(&self, stream: BackendStream, uri: &Uri) -> Result<BackendStream, BoxError> {
        let config = self.tls.config().await?;
        let host = uri.host().unwrap_or_default();
        let host = host.trim_start_matches('[').trim_end_matches([']', '.']);
        let name = ServerName::try_from(host.to_owned())?;
        let started = Instant::now();
        let handshake = TlsConnector::from(config).connect(name, TokioIo::new(stream));
        let stream = tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, handshake).await??;
        if let Some(timings) = BackendCallContext::current() {
            timings.record_tls(started.elapsed());
        }
        Ok(BackendStream::Tls(Box::new(TokioIo::new(stream))))
    }
}

impl LazyTlsConfig {
    async fn config(&self) -> Result<Arc<ClientConfig>, BoxError> {
        let settings = || self.settings.clone();
        let read = || async {
            let settings = settings();
            let reading = tokio::task::spawn_blocking(move || tls::config(settings.as_ref()));
            Ok::<_, BoxError>(Arc::new(reading.await??))
        };
        self.config.get_or_try_init(read).await.cloned()
    }
}

impl Service<Uri> for BackendConnector {
    type Response = BackendStream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<BackendStream, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (timings, started) = (BackendCallContext::current(), Instant::now());
        let connected = self.clone().connect(uri).inspect(move |_| {
            if let Some(timings) = timings {
                timings.record_connect(started.elapsed());
            }
        });
        connected.boxed()
    }
}

/// A connection to a backend.
pub enum BackendStream {
    Tcp(TokioIo<TcpStream>),
    Tls(Box<TokioIo<TlsStream<TokioIo<BackendStream>>>>),
    /// A connection to an HTTP proxy, which needs the absolute URL in each request.
    Proxied(Box<BackendStream>),
}

impl BackendStream {
    /// Whether the kernel has received neither data nor a close on this socket. A normal read would only consult Tokio's
    /// readiness state, which is updated between tasks.
    pub fn has_no_pending_input(&self) -> bool {
        match self {
            BackendStream::Tcp(io) => {
                let peeked = SockRef::from(io.inner()).peek(&mut [MaybeUninit::uninit()]);
                peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
            }
            BackendStream::Tls(io) => io.inner().get_ref().0.inner().has_no_pending_input(),
            BackendStream::Proxied(stream) => stream.has_no_pending_input(),
        }
    }
}

impl Connection for BackendStream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(matches!(self, BackendStream::Proxied(_)))
    }
}

impl Read for BackendStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            BackendStream::Tcp(io) => Pin::new(io).poll_read(cx, buffer),
            BackendStream::Tls(io) => Pin::new(io).poll_read(cx, buffer),
            BackendStream::Proxied(io) => Pin::new(io).poll_read(cx, buffer),
        }
    }
}

impl Write for BackendStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            BackendStream::Tcp(io) => Pin::new(io).poll_write(cx, bytes),
            BackendStream::Tls(io) => Pin::new(io).poll_write(cx, bytes),
            BackendStream::Proxied(io) => Pin::new(io).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            BackendStream::Tcp(io) => Pin::new(io).poll_flush(cx),
            BackendStream::Tls(io) => Pin::new(io).poll_flush(cx),
            BackendStream::Proxied(io) => Pin::new(io).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            BackendStream::Tcp(io) => Pin::new(io).poll_shutdown(cx),
            BackendStream::Tls(io) => Pin::new(io).poll_shutdown(cx),
            BackendStream::Proxied(io) => Pin::new(io).poll_shutdown(cx),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            BackendStream::Tcp(io) => io.is_write_vectored(),
            BackendStream::Tls(io) => io.is_write_vectored(),
            BackendStream::Proxied(io) => io.is_write_vectored(),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            BackendStream::Tcp(io) => Pin::new(io).poll_write_vectored(cx, slices),
            BackendStream::Tls(io) => Pin::new(io).poll_write_vectored(cx, slices),
            BackendStream::Proxied(io) => Pin::new(io).poll_write_vectored(cx, slices),
        }
    }
}
