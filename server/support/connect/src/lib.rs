//! Opens the connections of an HTTP client, with TLS if the URL's scheme is https.

use std::{
    future::Future,
    io,
    path::Path,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use anyhow::Context as _;
use http::Uri;
use hyper_util::{
    client::legacy::connect::{Connected, Connection, HttpConnector},
    rt::TokioIo,
};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tower::Service;

/// The files in which Debian, Red Hat and SUSE store the system's trusted CA certificates.
const SYSTEM_CA_FILES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// A hyper connector that opens a TCP connection, and adds TLS for https URLs.
#[derive(Clone)]
pub struct HttpsConnector {
    http: HttpConnector,
    tls: TlsConnector,
    /// The name of the setting that configures the CA. The error for a failed handshake mentions it.
    ca_setting: &'static str,
}

impl HttpsConnector {
    /// Creates a connector. `ca_file` replaces the system's trusted CAs; `ca_setting` is the name of the setting that configures
    /// this file, for error messages.
    pub fn new(ca_file: Option<&Path>, ca_setting: &'static str) -> anyhow::Result<Self> {
        let Some(path) = ca_file else {
            return Self::with_ca_pem(None, ca_setting);
        };
        let pem = krakend_settings::read(path)
            .with_context(|| format!("reading the authorities in {}", path.display()))?;
        Self::with_ca_pem(Some(&pem), ca_setting)
            .with_context(|| format!("{} holds no usable certificate", path.display()))
    }

    /// Like [`Self::new`], but takes the CA certificates as PEM instead of a file name.
    pub fn with_ca_pem(pem: Option<&[u8]>, ca_setting: &'static str) -> anyhow::Result<Self> {
        let mut http = HttpConnector::new();
        http.enforce_http(false);
        http.set_nodelay(true);
        let mut roots = RootCertStore::empty();
        match pem {
            Some(pem) => {
                for certificate in CertificateDer::pem_slice_iter(pem) {
                    roots.add(certificate?)?;
                }
            }
            None => {
                let system_cas = SYSTEM_CA_FILES
                    .iter()
                    .find_map(|path| CertificateDer::pem_file_iter(path).ok());
                for certificate in system_cas.into_iter().flatten().flatten() {
                    // Skip a certificate that rustls rejects: the other CAs are still usable.
                    let _ = roots.add(certificate);
                }
            }
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self {
            http,
            tls: TlsConnector::from(Arc::new(config)),
            ca_setting,
        })
    }
}

impl Service<Uri> for HttpsConnector {
    type Response = TokioIo<MaybeTlsStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.http.poll_ready(context).map_err(io::Error::other)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let tls = (uri.scheme_str() == Some("https")).then(|| self.tls.clone());
        let host = uri.host().unwrap_or_default();
        let host = host
            .trim_start_matches('[')
            .trim_end_matches(']')
            .to_owned();
        let ca_setting = self.ca_setting;
        let connecting = self.http.call(uri);
        Box::pin(async move {
            let stream = connecting.await.map_err(io::Error::other)?.into_inner();
            let Some(tls) = tls else {
                return Ok(TokioIo::new(MaybeTlsStream::Plain(stream)));
            };
            let name = ServerName::try_from(host).map_err(io::Error::other)?;
            let stream = tls.connect(name, stream).await.map_err(|error| {
                io::Error::new(
                    error.kind(),
                    format!(
                        "the TLS handshake failed: {error} ({ca_setting} names the authority to trust)"
                    ),
                )
            })?;
            Ok(TokioIo::new(MaybeTlsStream::Tls(Box::new(stream))))
        })
    }
}

/// A TCP connection, with or without TLS.
pub enum MaybeTlsStream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl Connection for MaybeTlsStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for MaybeTlsStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for MaybeTlsStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}
