//! Opens TCP connections, and tries a name's other addresses if the chosen one fails or is slow.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::config::TransportConfig;
use crate::dns::Destination;
use crate::{open_files, send_buffer};

/// Bounds the sockets of one request, for a name with very many addresses that are all down.
const MAX_ADDRESSES_TRIED: usize = 32;

/// One address of a destination.
#[derive(Clone)]
pub struct ResolvedAddress {
    pub destination: Arc<Destination>,
    pub ip: IpAddr,
}

#[derive(Clone, Copy)]
pub struct TcpDialer {
    timeout: Option<Duration>,
    fallback_delay: Option<Duration>,
    keep_alive: Option<Duration>,
}

impl TcpDialer {
    pub fn new(transport: &TransportConfig) -> Self {
        Self {
            timeout: transport.dialer_timeout,
            fallback_delay: transport.dialer_fallback_delay,
            keep_alive: transport.dialer_keep_alive,
        }
    }

    pub async fn connect(self, address: SocketAddr) -> io::Result<TcpStream> {
        let connecting = TcpStream::connect(address);
        let stream = match self.timeout {
            Some(limit) => timeout(limit, connecting).await??,
            None => connecting.await?,
        };
        // The connection also works without these options.
        let _ = stream.set_nodelay(true);
        let _ = send_buffer::limit_unsent(&stream);
        if let Some(interval) = self.keep_alive {
            let keep_alive = TcpKeepalive::new()
                .with_time(interval)
                .with_interval(interval);
            let _ = SockRef::from(&stream).set_tcp_keepalive(&keep_alive);
        }
        Ok(stream)
    }

    /// Connects to `address` or another one of its destination, and changes it to the one that has
    /// accepted. Each failure also starts a lookup, because the servers may have moved.
    pub async fn connect_any(self, address: &mut ResolvedAddress) -> io::Result<TcpStream> {
        let destination = &address.destination;
        let attempt = async |ip| {
            (
                ip,
                self.connect(SocketAddr::new(ip, destination.port)).await,
            )
        };
        let mut tried = vec![address.ip];
        let mut attempts = FuturesUnordered::from_iter([attempt(address.ip)]);
        let mut last_error = io::ErrorKind::TimedOut.into();
        while !attempts.is_empty() {
            let delay = self.fallback_delay.unwrap_or(Duration::MAX);
            match timeout(delay, attempts.next()).await {
                Ok(Some((ip, Ok(stream)))) => {
                    let earlier = tried.split(|other| *other == ip).next();
                    destination.record_connection(ip, earlier.unwrap_or_default());
                    address.ip = ip;
                    return Ok(stream);
                }
                Ok(Some((_, Err(error)))) if open_files::is_shortage(&error) => return Err(error),
                Ok(Some((_, Err(error)))) => last_error = error,
                Ok(None) | Err(_) => {}
            }
            let lookup = destination.addresses.refresh();
            let is_last_chance = attempts.is_empty() && destination.fallback(&tried).is_none();
            if is_last_chance && let Some(lookup) = lookup {
                lookup.wait_briefly().await;
            }
            if tried.len() < MAX_ADDRESSES_TRIED
                && let Some(next) = destination.fallback(&tried)
            {
                tried.push(next);
                attempts.push(attempt(next));
            }
        }
        Err(last_error)
    }
}
