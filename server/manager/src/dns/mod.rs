//! A DNS server that lists the nodes that take traffic, so that load balancers follow changes without reconfiguration
//! (`listen_dns`; off by default).
//!
//! Responses come from this manager's local state, even without a leader. A stale list is better for a load balancer than no
//! response, because it health-checks the nodes itself.

mod message;
mod zone;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::Context;
use krakend_raft::GroupHandle;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    sync::Semaphore,
};
use tokio_util::sync::CancellationToken;

use message::{DnsRequest, MAX_QUERY_BYTES, error_response};

/// Maximum number of concurrent TCP connections.
const MAX_CONNECTIONS: usize = 64;
/// A connection is closed after this long without a query.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response over TCP. Over UDP the client advertises a smaller limit.
const MAX_TCP_RESPONSE_BYTES: usize = 65_535;
/// Larger UDP responses would be truncated in transit.
const MAX_UDP_RESPONSE_BYTES: usize = 8_192;
const ERROR_BACKOFF: Duration = Duration::from_millis(50);

/// The bound UDP and TCP sockets of the DNS server.
pub struct DnsListeners {
    udp: UdpSocket,
    tcp: TcpListener,
}

/// What the responses are built from.
#[derive(Clone)]
pub struct ZoneSource {
    pub group: GroupHandle,
    pub contact_loss: krakend_domain::ContactLossRules,
}

/// Opens the same port for UDP and TCP.
pub async fn bind(listen: &str) -> std::io::Result<DnsListeners> {
    let udp = UdpSocket::bind(listen).await?;
    let tcp = TcpListener::bind(udp.local_addr()?).await?;
    Ok(DnsListeners { udp, tcp })
}

/// Serves DNS queries until the manager stops.
pub async fn serve(
    source: ZoneSource,
    listeners: DnsListeners,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let query_count = Arc::new(AtomicUsize::new(0));
    let serving = async {
        tokio::select! {
            result = serve_udp(&source, &listeners.udp, &query_count) => result,
            result = serve_tcp(&source, &listeners.tcp, &query_count, &stop) => result,
        }
    };
    tokio::select! {
        result = serving => result,
        () = stop.cancelled() => Ok(()),
    }
}

async fn serve_udp(
    source: &ZoneSource,
    socket: &UdpSocket,
    query_count: &AtomicUsize,
) -> anyhow::Result<()> {
    let mut buffer = [0; MAX_QUERY_BYTES];
    loop {
        match socket.recv_from(&mut buffer).await {
            Ok((length, from)) => {
                if let Some(response) = dns_response(
                    source,
                    &buffer[..length],
                    query_count,
                    MAX_UDP_RESPONSE_BYTES,
                ) {
                    // The client retries if the response is lost.
                    let _ = socket.send_to(&response, from).await;
                }
            }
            // This happens, for example, when an earlier response was sent to a closed port.
            Err(error) => {
                tracing::debug!("a question by DNS was not read: {error}");
                tokio::time::sleep(ERROR_BACKOFF).await;
            }
        }
    }
}

async fn serve_tcp(
    source: &ZoneSource,
    listener: &TcpListener,
    query_count: &Arc<AtomicUsize>,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let permit = permits
            .clone()
            .acquire_owned()
            .await
            .context("DNS over TCP")?;
        match listener.accept().await {
            Ok((stream, _)) => {
                let (source, query_count, stop) =
                    (source.clone(), query_count.clone(), stop.clone());
                tokio::spawn(async move {
                    if let Err(error) = serve_connection(&source, stream, &query_count, &stop).await
                    {
                        tracing::debug!("a connection for DNS ended: {error}");
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::debug!("a connection for DNS was not accepted: {error}");
                tokio::time::sleep(ERROR_BACKOFF).await;
            }
        }
    }
}

/// Serves the length-prefixed queries of one TCP connection in sequence (RFC 7766).
async fn serve_connection(
    source: &ZoneSource,
    mut stream: TcpStream,
    query_count: &AtomicUsize,
    stop: &CancellationToken,
) -> std::io::Result<()> {
    let mut buffer = [0; MAX_QUERY_BYTES];
    loop {
        let reading = async {
            let length = usize::from(stream.read_u16().await?);
            let slice = buffer.get_mut(..length);
            let slice = slice.ok_or_else(|| std::io::Error::other("the question is too long"))?;
            stream.read_exact(slice).await.map(|_| length)
        };
        let length = tokio::select! {
            length = tokio::time::timeout(IDLE_TIMEOUT, reading) => length??,
            () = stop.cancelled() => return Ok(()),
        };
        let Some(response) = dns_response(
            source,
            &buffer[..length],
            query_count,
            MAX_TCP_RESPONSE_BYTES,
        ) else {
            return Ok(());
        };
        let mut out = (response.len() as u16).to_be_bytes().to_vec();
        out.extend(response);
        tokio::time::timeout(IDLE_TIMEOUT, stream.write_all(&out)).await??;
    }
}

fn dns_response(
    source: &ZoneSource,
    bytes: &[u8],
    query_count: &AtomicUsize,
    max_bytes: usize,
) -> Option<Vec<u8>> {
    let Some(query) = DnsRequest::parse(bytes) else {
        return error_response(bytes);
    };
    let rotation = query_count.fetch_add(1, Ordering::Relaxed);
    let view = source.group.stale();
    let zone = zone::Zone {
        state: &view.state,
        contact_loss: source.contact_loss,
        now: crate::clock::group_time_ms(&view.state),
    };
    // The applied index is the zone's serial number, which may wrap around (RFC 1982).
    let dns_response = zone::respond(&zone, view.applied_index as u32, &query, rotation);
    let limit = match max_bytes {
        MAX_TCP_RESPONSE_BYTES => MAX_TCP_RESPONSE_BYTES,
        udp => query.max_bytes.min(udp),
    };
    let encoded = dns_response.encode(&query, limit);
    encoded
        .inspect_err(|error| tracing::warn!("cannot encode a DNS answer: {error}"))
        .ok()
}
