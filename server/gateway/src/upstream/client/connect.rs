//! Opens connections to backends, directly or through a proxy, with or without TLS.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Uri;
use http::uri::Scheme;
use hyper_util::rt::TokioIo;
use krakend_connect::{BoxError, Dialer, ForwardProxies, OutboundStream, tls_handshake};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;

use super::tcp::{ResolvedAddress, TcpDialer};
use super::tls;
use crate::base::error_chain::find_cause;
use crate::base::open_files;
use crate::config::{ClientTlsConfig, TransportConfig};
use crate::upstream::client::call_context::BackendCallContext;
use crate::upstream::dns::{self, Destination, DnsLookupError, FallbackPolicy};

/// Bounds the sockets of one request, for a name with very many addresses that are all down.
const MAX_ADDRESSES_TRIED: usize = 32;
/// A connection with TLS takes up to this many round trips instead of one.
const TLS_ROUND_TRIPS: u32 = 3;

/// TLS could not be set up on a connection.
#[derive(Debug, thiserror::Error)]
#[error("the TLS handshake failed")]
pub(super) struct TlsHandshakeError(#[source] BoxError);

/// Opens connections to backends. Clones share the TLS configuration.
#[derive(Clone)]
pub struct BackendConnector {
    tcp: TcpDialer,
    fallback_delay: Duration,
    dns_max_age: Duration,
    tls: Arc<LazyTlsConfig>,
    proxies: Arc<ForwardProxies>,
}

/// The TLS client configuration. It is loaded on first use, because most backends do not use TLS.
struct LazyTlsConfig {
    settings: Option<ClientTlsConfig>,
    alpn_protocols: Vec<Vec<u8>>,
    config: OnceCell<Arc<ClientConfig>>,
}

impl BackendConnector {
    pub fn new(transport: &TransportConfig, proxies: Arc<ForwardProxies>) -> Self {
        Self::with_alpn(transport, proxies, Vec::new())
    }

    /// Creates a connector that offers only HTTP/2 in its TLS handshakes.
    pub fn for_http2(transport: &TransportConfig) -> Self {
        let proxies = ForwardProxies::from_environment();
        Self::with_alpn(transport, proxies, vec![b"h2".to_vec()])
    }

    fn with_alpn(
        transport: &TransportConfig,
        proxies: Arc<ForwardProxies>,
        alpn_protocols: Vec<Vec<u8>>,
    ) -> Self {
        BackendConnector {
            tcp: TcpDialer::new(transport),
            fallback_delay: transport.dialer_fallback_delay.unwrap_or(Duration::MAX),
            dns_max_age: transport.dns_max_age,
            tls: Arc::new(LazyTlsConfig {
                settings: transport.tls.clone(),
                alpn_protocols,
                config: OnceCell::new(),
            }),
            proxies,
        }
    }

    /// The addresses behind a URL. `None` if its host is an address, or a proxy resolves it.
    pub fn destination(&self, uri: &Uri) -> Option<Arc<Destination>> {
        if self.proxies.for_uri(uri).is_some() {
            return None;
        }
        dns::destination(uri)
    }

    pub async fn choose_address(
        &self,
        destination: Arc<Destination>,
        preferred: Option<IpAddr>,
    ) -> Result<ResolvedAddress, DnsLookupError> {
        let timing = BackendCallContext::current().map(|call| (call, Instant::now()));
        let ip = destination.choose(preferred, self.dns_max_age).await;
        if let Some((call, started)) = timing {
            call.record_dns(started.elapsed());
        }
        Ok(ResolvedAddress {
            destination,
            ip: ip?,
        })
    }

    /// Opens a connection for `uri`. If its name has been resolved, `address` is tried first, and
    /// becomes the one that has accepted.
    pub async fn connect(
        &self,
        uri: &Uri,
        address: Option<&mut ResolvedAddress>,
    ) -> Result<OutboundStream, BoxError> {
        let started = Instant::now();
        let stream = match address {
            Some(address) => self.connect_directly(uri, address).await,
            None => krakend_connect::open(self, &self.proxies, uri.clone()).await,
        };
        if let Some(call) = BackendCallContext::current() {
            call.record_connect(started.elapsed());
        }
        stream
    }

    /// The deadline leaves the TLS handshake out, which may be slow at every host.
    pub(super) fn with_tcp_deadline(&self, deadline: Option<tokio::time::Instant>) -> Self {
        let mut connector = self.clone();
        connector.tcp.deadline = deadline;
        connector
    }

    async fn connect_directly(
        &self,
        uri: &Uri,
        address: &mut ResolvedAddress,
    ) -> Result<OutboundStream, BoxError> {
        let is_tls = uri.scheme() == Some(&Scheme::HTTPS);
        let policy = self.fallback_policy(if is_tls { TLS_ROUND_TRIPS } else { 1 });
        let port = address.destination.port;
        let attempt = |ip| async move {
            let stream = self.tcp.connect(SocketAddr::new(ip, port)).await?;
            let stream = OutboundStream::Tcp(TokioIo::new(stream));
            if !is_tls {
                return Ok(stream);
            }
            self.start_tls(stream, uri).await
        };
        let (ip, stream) = address
            .destination
            .try_addresses(address.ip, policy, attempt)
            .await?;
        address.ip = ip;
        Ok(stream)
    }

    fn fallback_policy(&self, round_trips: u32) -> FallbackPolicy<BoxError> {
        FallbackPolicy {
            delay: self.fallback_delay.saturating_mul(round_trips),
            max_addresses: MAX_ADDRESSES_TRIED,
            is_final: |error| find_cause(&**error).is_some_and(open_files::is_shortage),
        }
    }

    async fn handshake(
        &self,
        stream: OutboundStream,
        uri: &Uri,
    ) -> Result<OutboundStream, BoxError> {
        let config = self.tls.config().await?;
        let started = Instant::now();
        let stream = tls_handshake(config, stream, uri).await?;
        if let Some(timings) = BackendCallContext::current() {
            timings.record_tls(started.elapsed());
        }
        Ok(stream)
    }
}

impl Dialer for BackendConnector {
    /// Connects to a proxy, or to a host that is written as an address.
    async fn connect_tcp(&self, uri: Uri) -> Result<TokioIo<TcpStream>, BoxError> {
        let stream = match dns::destination(&uri) {
            Some(destination) => {
                let ResolvedAddress { destination, ip } =
                    self.choose_address(destination, None).await?;
                let port = destination.port;
                let attempt =
                    |ip| async move { Ok(self.tcp.connect(SocketAddr::new(ip, port)).await?) };
                let (_, stream) = destination
                    .try_addresses(ip, self.fallback_policy(1), attempt)
                    .await?;
                stream
            }
            None => {
                let ip = uri.host().and_then(dns::literal_address);
                let ip = ip.ok_or("the URL has no host")?;
                self.tcp
                    .connect(SocketAddr::new(ip, dns::port(&uri)))
                    .await?
            }
        };
        Ok(TokioIo::new(stream))
    }

    async fn start_tls(
        &self,
        stream: OutboundStream,
        uri: &Uri,
    ) -> Result<OutboundStream, BoxError> {
        Ok(self
            .handshake(stream, uri)
            .await
            .map_err(TlsHandshakeError)?)
    }
}

impl LazyTlsConfig {
    async fn config(&self) -> Result<Arc<ClientConfig>, BoxError> {
        let settings = || self.settings.clone();
        let read = || async {
            let settings = settings();
            let reading = tokio::task::spawn_blocking(move || tls::config(settings.as_ref()));
            let mut config = reading.await??;
            config.alpn_protocols.clone_from(&self.alpn_protocols);
            Ok::<_, BoxError>(Arc::new(config))
        };
        self.config.get_or_try_init(read).await.cloned()
    }
}
