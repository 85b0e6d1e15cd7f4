//! The client side of the TLS handshake.

use std::{io, sync::Arc};

use rustls::{ClientConfig, pki_types::ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// Performs the TLS handshake on an established connection. The server's certificate must contain `name`.
pub async fn connect<T: AsyncRead + AsyncWrite + Unpin>(
    stream: T,
    tls: Arc<ClientConfig>,
    name: &'static str,
) -> io::Result<TlsStream<T>> {
    let name = ServerName::try_from(name).map_err(io::Error::other)?;
    TlsConnector::from(tls).connect(name, stream).await
}

/// Whether the error means that we rejected the peer's certificate, or that the peer rejected ours.
pub fn is_untrusted(error: &io::Error) -> bool {
    let inner = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(
        inner,
        Some(
            rustls::Error::InvalidCertificate(_)
                | rustls::Error::AlertReceived(rustls::AlertDescription::UnknownCA)
        )
    )
}
