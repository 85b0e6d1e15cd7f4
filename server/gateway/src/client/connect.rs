//! Opens connections to backends, directly or through a proxy, with or without TLS.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use krakend_connect::{BoxError, Dialer, ForwardProxies, OutboundStream, tls_handshake};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tower_service::Service;

use super::resolve::TimedDnsResolver;
use super::tls;
use crate::config::{ClientTlsConfig, TransportConfig};
use crate::layers::BackendCallContext;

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

    async fn connect(self, uri: Uri) -> Result<OutboundStream, BoxError> {
        krakend_connect::open(&self, &self.proxies, uri).await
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
    async fn connect_tcp(&self, uri: Uri) -> Result<TokioIo<TcpStream>, BoxError> {
        let stream = self.tcp.clone().call(uri).await?;
        // Ignore a failure: the connection also works without this socket option.
        let _ = crate::send_buffer::limit_unsent(stream.inner());
        Ok(stream)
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
            Ok::<_, BoxError>(Arc::new(reading.await??))
        };
        self.config.get_or_try_init(read).await.cloned()
    }
}

impl Service<Uri> for BackendConnector {
    type Response = OutboundStream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<OutboundStream, BoxError>>;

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
