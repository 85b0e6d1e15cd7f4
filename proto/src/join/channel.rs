//! Opens a gRPC channel to a manager's node port over a single TLS connection.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::ClientConfig;
use tonic::transport::{Channel, Endpoint};

use super::read_activity::ReadActivity;
use super::{DialedStream, ManagerDialer, SERVER_NAME};
use crate::node::node_service_client::NodeServiceClient;
use crate::tls;

/// The timeout for the TCP connection, and again for the TLS and HTTP/2 handshakes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A proxy first looks up the manager's name, and connects to it.
const PROXY_TIMEOUT: Duration = Duration::from_secs(15);
/// The largest gRPC message that is decoded. It leaves room for a sample (at most 2 MiB) or a chunk (256 KiB).
const MAX_MESSAGE_BYTES: usize = 4 << 20;
/// How much of a download may be in flight. On a slow link, the session's messages wait behind these bytes.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;

/// An open connection to one manager.
#[derive(Clone)]
pub struct ManagerConnection {
    pub client: NodeServiceClient<Channel>,
    /// This machine's IP address on the connection.
    pub local_ip: IpAddr,
    /// See [`DialedStream::peer`].
    pub peer: String,
    pub activity: ReadActivity,
}

/// Connecting to a manager failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("the manager at {0} did not answer within {CONNECT_TIMEOUT:?}")]
    Timeout(String),
    #[error("the manager at {at} is not reached: {source}")]
    Tcp { at: String, source: io::Error },
    #[error(
        "the proxy {proxy} opens no tunnel to {at} ({reason}): check `manager_proxy`, and that the proxy allows this host and port"
    )]
    Proxy {
        proxy: String,
        at: String,
        reason: String,
    },
    #[error(
        "the manager at {at} does not hold this group's CA: it is another group's manager, or the join token is another group's, or the group secret was rotated and the old one removed meanwhile; then a new join token is needed (`krakend-cluster-manager token create-join`) ({reason})"
    )]
    OtherGroup { at: String, reason: String },
    #[error("TLS with {at} failed: {reason}; is it a manager's port for nodes, 7000?")]
    Tls { at: String, reason: String },
    #[error("{at} is no manager's node port: {reason}")]
    Protocol { at: String, reason: String },
}

/// Opens one connection to `address` (`host:port`).
pub async fn connect(
    dialer: &impl ManagerDialer,
    address: &str,
    tls: Arc<ClientConfig>,
) -> Result<ManagerConnection, ConnectError> {
    let dialed = dial(dialer, address).await?;
    handshake(dialed, address, tls).await
}

/// The first half of [`connect`], which costs the manager next to nothing.
pub async fn dial(
    dialer: &impl ManagerDialer,
    address: &str,
) -> Result<DialedStream, ConnectError> {
    let timeout = dialer.proxy().map_or(CONNECT_TIMEOUT, |_| PROXY_TIMEOUT);
    let dialed = tokio::time::timeout(timeout, dialer.dial(address)).await;
    let at = address.to_owned();
    Err(match (dialed, dialer.proxy()) {
        (Ok(Ok(stream)), _) => return Ok(stream),
        (Ok(Err(source)), None) => ConnectError::Tcp { at, source },
        (Err(_), None) => ConnectError::Timeout(at),
        (Ok(Err(error)), Some(proxy)) => ConnectError::Proxy {
            proxy,
            at,
            reason: error.to_string(),
        },
        (Err(_), Some(proxy)) => ConnectError::Proxy {
            proxy,
            at,
            reason: format!("no response within {timeout:?}"),
        },
    })
}

/// The second half of [`connect`].
pub async fn handshake(
    dialed: DialedStream,
    address: &str,
    tls: Arc<ClientConfig>,
) -> Result<ManagerConnection, ConnectError> {
    tokio::time::timeout(CONNECT_TIMEOUT, open_channel(dialed, address, tls))
        .await
        .unwrap_or_else(|_| Err(ConnectError::Timeout(address.into())))
}

async fn open_channel(
    dialed: DialedStream,
    address: &str,
    config: Arc<ClientConfig>,
) -> Result<ManagerConnection, ConnectError> {
    let activity = ReadActivity::new();
    let stream = tls::connect(activity.observe(dialed.stream), config, SERVER_NAME)
        .await
        .map_err(|error| tls_error(address, &error))?;
    // A session is bound to one connection, so the connector yields this stream once and tonic cannot reconnect.
    let stream_slot = Arc::new(Mutex::new(Some(TokioIo::new(stream))));
    let connector = tower::service_fn(move |_| {
        let taken = stream_slot.lock().take();
        async move { taken.ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)) }
    });
    let protocol_error = |error: tonic::transport::Error| ConnectError::Protocol {
        at: address.into(),
        reason: error.to_string(),
    };
    let channel = Endpoint::try_from(format!("http://{SERVER_NAME}"))
        .map_err(protocol_error)?
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .connect_with_connector(connector)
        .await
        .map_err(protocol_error)?;
    let client = NodeServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
    Ok(ManagerConnection {
        client,
        local_ip: dialed.local_ip,
        peer: dialed.peer,
        activity,
    })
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
