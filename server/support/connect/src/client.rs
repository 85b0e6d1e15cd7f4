//! The HTTP client of the manager and the command line, and the tunnels of a node behind a proxy.

use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll};

use anyhow::Context as _;
use bytes::Bytes;
use http::header::PROXY_AUTHORIZATION;
use http::{Request, Uri};
use http_body_util::Full;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tower::Service;

use crate::dial::{Connecting, open_tunnel};
use crate::{
    BoxError, CaPin, Dialer, ForwardProxies, ForwardProxy, OutboundStream, PinnedVerifier,
    ServerVerifier, open, system_certificates, tls_handshake,
};

/// Sends requests over pooled connections. Clones share the pool.
#[derive(Clone)]
pub struct HttpClient {
    client: Client<ClientConnector, Full<Bytes>>,
    connector: ClientConnector,
}

impl HttpClient {
    /// Creates a client. `ca_file` replaces the system's trusted certificates; `ca_setting` is the
    /// name of the setting that configures this file, for error messages.
    pub fn new(ca_file: Option<&Path>, ca_setting: &'static str) -> anyhow::Result<Self> {
        let config = read_certificates(ca_file)?.map(trusting).transpose()?;
        Ok(Self::from_connector(ClientConnector::new(
            config, ca_setting,
        )))
    }

    /// Like [`Self::new`], but also trusts the CA that a token pins.
    pub fn with_pin(
        pin: CaPin,
        ca_file: Option<&Path>,
        ca_setting: &'static str,
    ) -> anyhow::Result<Self> {
        let config = tls_config(PinnedVerifier::new(pin, read_certificates(ca_file)?))?;
        Ok(Self::from_connector(ClientConnector::new(
            Some(config),
            ca_setting,
        )))
    }

    /// Like [`Self::new`], but takes the certificates as PEM instead of a file name.
    pub fn with_ca_pem(pem: Option<&[u8]>, ca_setting: &'static str) -> anyhow::Result<Self> {
        let config = match pem {
            Some(pem) => Some(trusting(parse_certificates(pem)?)?),
            None => None,
        };
        Ok(Self::from_connector(ClientConnector::new(
            config, ca_setting,
        )))
    }

    /// Returns a client that ignores the proxy variables, for traffic inside the cluster.
    pub fn without_proxies(self) -> Self {
        Self::from_connector(ClientConnector {
            proxies: Arc::default(),
            ..self.connector
        })
    }

    fn from_connector(connector: ClientConnector) -> Self {
        let client = Client::builder(TokioExecutor::new()).build(connector.clone());
        Self { client, connector }
    }

    pub fn request(&self, mut request: Request<Full<Bytes>>) -> ResponseFuture {
        if let Some(authorization) = self.connector.proxies.authorization(request.uri()) {
            let headers = request.headers_mut();
            headers.insert(PROXY_AUTHORIZATION, authorization.clone());
        }
        self.client.request(request)
    }

    /// The address of the proxy that requests to `uri` go through, for error messages.
    pub fn proxy_for(&self, uri: &Uri) -> Option<&Uri> {
        Some(&self.connector.proxies.for_uri(uri)?.address)
    }
}

fn read_certificates(file: Option<&Path>) -> anyhow::Result<Option<Vec<CertificateDer<'static>>>> {
    let Some(path) = file else { return Ok(None) };
    let pem = krakend_settings::read(path)
        .with_context(|| format!("reading the authorities in {}", path.display()))?;
    let certificates = parse_certificates(&pem)
        .with_context(|| format!("{} holds no usable certificate", path.display()))?;
    Ok(Some(certificates))
}

fn parse_certificates(pem: &[u8]) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let certificates = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()?;
    for certificate in &certificates {
        RootCertStore::empty().add(certificate.clone())?;
    }
    Ok(certificates)
}

fn trusting(trusted: Vec<CertificateDer<'static>>) -> Result<Arc<ClientConfig>, rustls::Error> {
    tls_config(ServerVerifier::new(
        trusted,
        Arc::new(crate::crypto_provider()),
    ))
}

fn tls_config(
    verifier: impl ServerCertVerifier + 'static,
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let config = ClientConfig::builder_with_provider(Arc::new(crate::crypto_provider()))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    Ok(Arc::new(config))
}

#[derive(Clone)]
struct ClientConnector {
    tcp: HttpConnector,
    /// Empty until the first handshake if the system's certificates are trusted, because loading
    /// them takes longer than most commands.
    tls: Arc<OnceCell<Arc<ClientConfig>>>,
    proxies: Arc<ForwardProxies>,
    ca_setting: &'static str,
}

impl ClientConnector {
    fn new(tls: Option<Arc<ClientConfig>>, ca_setting: &'static str) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        Self {
            tcp,
            tls: Arc::new(OnceCell::new_with(tls)),
            proxies: ForwardProxies::from_environment(),
            ca_setting,
        }
    }
}

/// Opens tunnels through one proxy, for protocols other than HTTP.
#[derive(Clone)]
pub struct TunnelClient {
    connector: ClientConnector,
    proxy: Arc<ForwardProxy>,
}

impl TunnelClient {
    pub fn new(proxy: ForwardProxy) -> Self {
        Self {
            connector: ClientConnector::new(None, "SSL_CERT_FILE"),
            proxy: Arc::new(proxy),
        }
    }

    /// The proxy's URL, without credentials.
    pub fn proxy_address(&self) -> &Uri {
        &self.proxy.address
    }

    /// Opens a tunnel to `address` (`host:port`). The proxy resolves the host name.
    pub async fn open(&self, address: &str) -> Result<OutboundStream, BoxError> {
        let target = Uri::try_from(format!("https://{address}"))?;
        open_tunnel(&self.connector, &self.proxy, target).await
    }
}

impl Dialer for ClientConnector {
    async fn connect_tcp(&self, uri: Uri) -> Result<TokioIo<TcpStream>, BoxError> {
        Ok(self.tcp.clone().call(uri).await?)
    }

    async fn start_tls(
        &self,
        stream: OutboundStream,
        uri: &Uri,
    ) -> Result<OutboundStream, BoxError> {
        let load = || async {
            let trusted = tokio::task::spawn_blocking(system_certificates).await?;
            Ok::<_, BoxError>(trusting(trusted)?)
        };
        let config = self.tls.get_or_try_init(load).await?.clone();
        tls_handshake(config, stream, uri).await.map_err(|error| {
            let advice = if is_not_tls(&error) {
                "the server speaks plain http:// there".to_owned()
            } else {
                format!("{} names the authority to trust", self.ca_setting)
            };
            format!("the TLS handshake failed: {error} ({advice})").into()
        })
    }
}

fn is_not_tls(error: &BoxError) -> bool {
    let io_error = error.downcast_ref::<std::io::Error>();
    let cause = io_error.and_then(std::io::Error::get_ref);
    let tls_error = cause.and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(tls_error, Some(rustls::Error::InvalidMessage(_)))
}

impl Service<Uri> for ClientConnector {
    type Response = OutboundStream;
    type Error = BoxError;
    type Future = Connecting;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Connecting {
        let connector = self.clone();
        Box::pin(async move { open(&connector, &connector.proxies, uri).await })
    }
}
