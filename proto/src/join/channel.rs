//! Opens a gRPC channel to a manager's node port over a single TLS connection.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::node::node_service_client::NodeServiceClient;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};

use super::SERVER_NAME;

/// Timeout for the TCP, TLS and HTTP/2 handshakes together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest gRPC message that is decoded. It leaves room for a sample (at most 2 MiB) or a chunk (256 KiB).
const MAX_MESSAGE_BYTES: usize = 4 << 20;

/// An open connection to one manager.
pub struct ManagerConnection {
    pub client: NodeServiceClient<Channel>,
    /// This machine's IP address on the connection.
    pub local_ip: IpAddr,
    pub peer: SocketAddr,
}

/// Connecting to a manager failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("the manager at {0} did not answer within {CONNECT_TIMEOUT:?}")]
    Timeout(String),
    #[error("the manager at {at} is not reached: {source}")]
    Tcp { at: String, source: io::Error },
    #[error(
        "the manager at {at} does not hold this group's CA: it is another group's manager, or the join token is another group's, or the group secret was rotated and the old one removed meanwhile; then a new join token is needed (`krakend-cluster-manager token create-join`) ({reason})"
    )]
    OtherGroup { at: String, reason: String },
    #[error("TLS with {at} failed: {reason}; is it a manager's port for nodes, 7000?")]
    Tls { at: String, reason: String },
    #[error("{at} is no manager's node port: {reason}")]
    Protocol { at: String, reason: String },
}

/// Opens one connection to `address` (`host:port`). The host name is resolved on every call.
pub async fn connect(
    address: &str,
    tls: Arc<ClientConfig>,
) -> Result<ManagerConnection, ConnectError> {
    tokio::time::timeout(CONNECT_TIMEOUT, open(address, tls))
        .await
        .unwrap_or_else(|_| Err(ConnectError::Timeout(address.into())))
}

async fn open(address: &str, tls: Arc<ClientConfig>) -> Result<ManagerConnection, ConnectError> {
    let at = || address.to_owned();
    let tcp_error = |source| ConnectError::Tcp { at: at(), source };
    let resolved = tokio::net::lookup_host(address).await.map_err(tcp_error)?;
    let addresses = shuffled(resolved.collect());
    let stream = TcpStream::connect(&addresses[..])
        .await
        .map_err(tcp_error)?;
    let peer = stream.peer_addr().map_err(tcp_error)?;
    stream.set_nodelay(true).map_err(tcp_error)?;
    let local_ip = stream.local_addr().map_err(tcp_error)?.ip();
    let name = ServerName::try_from(SERVER_NAME).map_err(|error| ConnectError::Tls {
        at: at(),
        reason: error.to_string(),
    })?;
    let stream = TlsConnector::from(tls)
        .connect(name, stream)
        .await
        .map_err(|error| tls_error(address, &error))?;
    // A session is bound to one connection, so the connector yields this stream once and tonic cannot reconnect.
    let stream_slot = Arc::new(Mutex::new(Some(TokioIo::new(stream))));
    let connector = tower::service_fn(move |_| {
        let taken = stream_slot.lock().take();
        async move { taken.ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)) }
    });
    let protocol_error = |error: tonic::transport::Error| ConnectError::Protocol {
        at: at(),
        reason: error.to_string(),
    };
    let channel = Endpoint::try_from(format!("http://{SERVER_NAME}"))
        .map_err(protocol_error)?
        .connect_with_connector(connector)
        .await
        .map_err(protocol_error)?;
    let client = NodeServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    Ok(ManagerConnection {
        client,
        local_ip,
        peer,
    })
}

/// Shuffles the addresses, so that retries do not all reach the same unusable manager. The resolver's preferred address family
/// stays first.
fn shuffled(mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let prefers_ipv4 = addresses.first().is_some_and(SocketAddr::is_ipv4);
    addresses.shuffle(&mut rand::rng());
    addresses.sort_by_key(|it| it.is_ipv4() != prefers_ipv4);
    addresses
}

fn tls_error(address: &str, error: &io::Error) -> ConnectError {
    let inner = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let (at, reason) = (address.to_owned(), error.to_string());
    match inner {
        Some(rustls::Error::InvalidCertificate(_)) => ConnectError::OtherGroup { at, reason },
        _ => ConnectError::Tls { at, reason },
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_address_of_the_preferred_family_comes_first_at_times() {
        let all = ["127.0.0.1:1", "[::1]:1", "127.0.0.2:1"];
        let all: Vec<SocketAddr> = all.map(|it| it.parse().expect("an address")).into();
        let firsts: BTreeSet<_> = (0..200).map(|_| shuffled(all.clone())[0]).collect();
        assert_eq!(firsts, [all[0], all[2]].into());
    }
}
