//! New connections to backends: directly or through a proxy, with TLS or without.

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

use super::proxies::{Kind, Proxies};
use super::resolve::Resolver;
use super::tls;
use crate::config::{ClientTls, Transport};
use crate::layers::Underway;

/// As with KrakenD, whatever the configuration says.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Makes connections. Clones share what they know of TLS.
#[derive(Clone)]
pub struct Connector {
    tcp: HttpConnector<Resolver>,
    tls: Arc<Tls>,
    proxies: Arc<Proxies>,
}

/// Read when the first backend needs it: most have no TLS.
struct Tls {
    settings: Option<ClientTls>,
    config: OnceCell<Arc<ClientConfig>>,
}

impl Connector {
    pub fn new(transport: &Transport, proxies: Arc<Proxies>) -> Self {
        let mut tcp = HttpConnector::new_with_resolver(Resolver::new());
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(transport.dialer_timeout);
        tcp.set_happy_eyeballs_timeout(transport.dialer_fallback_delay);
        tcp.set_keepalive(transport.dialer_keep_alive);
        tcp.set_keepalive_interval(transport.dialer_keep_alive);
        Connector {
            tcp,
            tls: Arc::new(Tls {
                settings: transport.tls.clone(),
                config: OnceCell::new(),
            }),
            proxies,
        }
    }

    async fn connect(mut self, to: Uri) -> Result<Stream, Failure> {
        let proxies = self.proxies.clone();
        let Some(proxy) = proxies.between(&to) else {
            return self.direct(to).await;
        };
        let is_tls = to.scheme() == Some(&Scheme::HTTPS);
        match proxy.kind {
            Kind::Socks => {
                let mut socks = SocksV5::new(proxy.address.clone(), self.tcp.clone());
                if let Some((user, password)) = &proxy.login {
                    socks = socks.with_auth(user.clone(), password.clone());
                }
                let stream = Stream::Tcp(socks.call(to.clone()).await?);
                match is_tls {
                    true => self.secure(stream, &to).await,
                    false => Ok(stream),
                }
            }
            Kind::Http if is_tls => {
                let mut tunnel = Tunnel::new(proxy.address.clone(), self.clone().without_proxies());
                if let Some(authorization) = &proxy.authorization {
                    tunnel = tunnel.with_auth(authorization.clone());
                }
                let stream = tunnel.call(to.clone()).await?;
                self.secure(stream, &to).await
            }
            Kind::Http => {
                let stream = self.direct(proxy.address.clone()).await?;
                Ok(Stream::Proxied(Box::new(stream)))
            }
        }
    }

    fn without_proxies(mut self) -> Self {
        self.proxies = Arc::default();
        self
    }

    async fn direct(&mut self, to: Uri) -> Result<Stream, Failure> {
        let stream = self.tcp.call(to.clone()).await?;
        // The connection works without it.
        let _ = crate::send_buffer::limit_unsent(stream.inner());
        let stream = Stream::Tcp(stream);
        match to.scheme() == Some(&Scheme::HTTPS) {
            true => self.secure(stream, &to).await,
            false => Ok(stream),
        }
    }

    async fn secure(&self, stream: Stream, to: &Uri) -> Result<Stream, Failure> {
        let config = self.tls.config().await?;
        let host = to.host().unwrap_or_default();
        let host = host.trim_start_matches('[').trim_end_matches([']', '.']);
        let name = ServerName::try_from(host.to_owned())?;
        let started = Instant::now();
        let handshake = TlsConnector::from(config).connect(name, TokioIo::new(stream));
        let stream = tokio::time::timeout(HANDSHAKE_WITHIN, handshake).await??;
        if let Some(underway) = Underway::current() {
            underway.secured(started.elapsed());
        }
        Ok(Stream::Tls(Box::new(TokioIo::new(stream))))
    }
}

impl Tls {
    async fn config(&self) -> Result<Arc<ClientConfig>, Failure> {
        let settings = || self.settings.clone();
        let read = || async {
            let settings = settings();
            let reading = tokio::task::spawn_blocking(move || tls::config(settings.as_ref()));
            Ok::<_, Failure>(Arc::new(reading.await??))
        };
        self.config.get_or_try_init(read).await.cloned()
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = Failure;
    type Future = BoxFuture<'static, Result<Stream, Failure>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let (underway, started) = (Underway::current(), Instant::now());
        let connected = self.clone().connect(to).inspect(move |_| {
            if let Some(underway) = underway {
                underway.connected(started.elapsed());
            }
        });
        connected.boxed()
    }
}

/// A connection to a backend.
pub enum Stream {
    Tcp(TokioIo<TcpStream>),
    Tls(Box<TokioIo<TlsStream<TokioIo<Stream>>>>),
    /// To a proxy, which is told the whole address with each request.
    Proxied(Box<Stream>),
}

impl Stream {
    /// Whether the kernel has neither data nor a close for it. Reading would only ask Tokio, which learns of both between tasks.
    pub fn is_silent(&self) -> bool {
        match self {
            Stream::Tcp(io) => {
                let peeked = SockRef::from(io.inner()).peek(&mut [MaybeUninit::uninit()]);
                peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
            }
            Stream::Tls(io) => io.inner().get_ref().0.inner().is_silent(),
            Stream::Proxied(stream) => stream.is_silent(),
        }
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(matches!(self, Stream::Proxied(_)))
    }
}

impl Read for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Tcp(io) => Pin::new(io).poll_read(cx, buffer),
            Stream::Tls(io) => Pin::new(io).poll_read(cx, buffer),
            Stream::Proxied(io) => Pin::new(io).poll_read(cx, buffer),
        }
    }
}

impl Write for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Tcp(io) => Pin::new(io).poll_write(cx, bytes),
            Stream::Tls(io) => Pin::new(io).poll_write(cx, bytes),
            Stream::Proxied(io) => Pin::new(io).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Tcp(io) => Pin::new(io).poll_flush(cx),
            Stream::Tls(io) => Pin::new(io).poll_flush(cx),
            Stream::Proxied(io) => Pin::new(io).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Tcp(io) => Pin::new(io).poll_shutdown(cx),
            Stream::Tls(io) => Pin::new(io).poll_shutdown(cx),
            Stream::Proxied(io) => Pin::new(io).poll_shutdown(cx),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Stream::Tcp(io) => io.is_write_vectored(),
            Stream::Tls(io) => io.is_write_vectored(),
            Stream::Proxied(io) => io.is_write_vectored(),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Tcp(io) => Pin::new(io).poll_write_vectored(cx, parts),
            Stream::Tls(io) => Pin::new(io).poll_write_vectored(cx, parts),
            Stream::Proxied(io) => Pin::new(io).poll_write_vectored(cx, parts),
        }
    }
}
