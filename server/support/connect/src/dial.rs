//! Opens a connection directly or through a proxy, with TLS if the URL's scheme is https.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::header::{HOST, PROXY_AUTHORIZATION};
use http::uri::Scheme;
use http::{Request, Uri};
use hyper_util::client::legacy::connect::proxy::SocksV5;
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
    match proxy.kind {
        ProxyScheme::Socks => {
            let direct = DirectConnector(dialer.clone());
            let mut socks = SocksV5::new(proxy.address.clone(), direct);
            if let Some((user, password)) = &proxy.credentials {
                socks = socks.with_auth(user.clone(), password.clone());
            }
            Ok(socks.call(uri).await?)
        }
        ProxyScheme::Http => {
            let stream = open_directly(dialer, proxy.address.clone()).await?;
            request_tunnel(stream, proxy, &uri).await
        }
    }
}

/// Sends CONNECT. hyper-util's `Tunnel` does too, but its error lacks the proxy's status.
async fn request_tunnel(
    stream: OutboundStream,
    proxy: &ForwardProxy,
    uri: &Uri,
) -> Result<OutboundStream, BoxError> {
    let host = uri.host().ok_or("the URL has no host")?;
    let authority = format!("{host}:{}", uri.port_u16().unwrap_or(443));
    let mut request = Request::connect(&authority).header(HOST, &authority);
    if let Some(authorization) = &proxy.authorization {
        request = request.header(PROXY_AUTHORIZATION, authorization);
    }
    let request = request.body(String::new())?;
    let mut builder = hyper::client::conn::http1::Builder::new();
    let (mut sender, connection) = builder.title_case_headers(true).handshake(stream).await?;
    let exchange = async move {
        let response = sender.send_request(request).await?;
        if !response.status().is_success() {
            return Err(format!("the proxy responds with {}", response.status()).into());
        }
        Ok::<_, BoxError>(hyper::upgrade::on(response).await?)
    };
    // A failure of the connection also fails the exchange.
    let (tunnel, _) = tokio::join!(exchange, connection.with_upgrades());
    let parts = tunnel?
        .downcast()
        .map_err(|_| "the tunnel has another type")?;
    Ok(parts.io)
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
