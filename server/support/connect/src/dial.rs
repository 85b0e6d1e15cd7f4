//! Opens a connection directly or through a proxy, with TLS if the URL's scheme is https.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use http::uri::Scheme;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tower::Service;

use crate::OutboundStream;
use crate::proxies::{ForwardProxies, ForwardProxy, ProxyScheme};

/// As in KrakenD, this timeout is fixed.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type Connecting = Pin<Box<dyn Future<Output = Result<OutboundStream, BoxError>> + Send>>;

/// The steps of a connection that each program has its own settings for.
pub trait Dialer: Clone + Send + Sync + Unpin + 'static {
    fn connect_tcp(
        &self,
        uri: Uri,
    ) -> impl Future<Output = Result<TokioIo<TcpStream>, BoxError>> + Send;

    fn start_tls(
        &self,
        stream: OutboundStream,
        uri: &Uri,
    ) -> impl Future<Output = Result<OutboundStream, BoxError>> + Send;
}

/// Opens a connection for requests to `uri`.
pub async fn open<D: Dialer>(
    dialer: &D,
    proxies: &ForwardProxies,
    uri: Uri,
) -> Result<OutboundStream, BoxError> {
    let Some(proxy) = proxies.for_uri(&uri) else {
        return open_directly(dialer, uri).await;
    };
    let is_tls = uri.scheme() == Some(&Scheme::HTTPS);
    if !is_tls && proxy.kind == ProxyScheme::Http {
        let stream = open_directly(dialer, proxy.address.clone()).await?;
        return Ok(OutboundStream::Proxied(Box::new(stream)));
    }
    let stream = open_tunnel(dialer, proxy, uri.clone()).await?;
    if !is_tls {
        return Ok(stream);
    }
    dialer.start_tls(stream, &uri).await
}

/// Has the proxy connect to the host and port of `uri`.
pub(crate) async fn open_tunnel<D: Dialer>(
    dialer: &D,
    proxy: &ForwardProxy,
    uri: Uri,
) -> Result<OutboundStream, BoxError> {
    let direct = DirectConnector(dialer.clone());
    match proxy.kind {
        ProxyScheme::Socks => {
            let mut socks = SocksV5::new(proxy.address.clone(), direct);
            if let Some((user, password)) = &proxy.credentials {
                socks = socks.with_auth(user.clone(), password.clone());
            }
            Ok(socks.call(uri).await?)
        }
        ProxyScheme::Http => {
            let mut tunnel = Tunnel::new(proxy.address.clone(), direct);
            if let Some(authorization) = &proxy.authorization {
                tunnel = tunnel.with_auth(authorization.clone());
            }
            Ok(tunnel.call(uri).await?)
        }
    }
}

async fn open_directly<D: Dialer>(dialer: &D, uri: Uri) -> Result<OutboundStream, BoxError> {
    let stream = OutboundStream::Tcp(dialer.connect_tcp(uri.clone()).await?);
    if uri.scheme() != Some(&Scheme::HTTPS) {
        return Ok(stream);
    }
    dialer.start_tls(stream, &uri).await
}

/// Sets up TLS with the host of `uri`.
pub async fn tls_handshake(
    config: Arc<ClientConfig>,
    stream: OutboundStream,
    uri: &Uri,
) -> Result<OutboundStream, BoxError> {
    let host = uri.host().unwrap_or_default();
    let host = host.trim_start_matches('[').trim_end_matches([']', '.']);
    let name = ServerName::try_from(host.to_owned())?;
    let handshake = TlsConnector::from(config).connect(name, TokioIo::new(stream));
    let stream = tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, handshake).await??;
    Ok(OutboundStream::Tls(Box::new(TokioIo::new(stream))))
}

/// Connects to a proxy.
#[derive(Clone)]
struct DirectConnector<D>(D);

impl<D: Dialer> Service<Uri> for DirectConnector<D> {
    type Response = OutboundStream;
    type Error = BoxError;
    type Future = Connecting;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Connecting {
        let dialer = self.0.clone();
        Box::pin(async move { open_directly(&dialer, uri).await })
    }
}
