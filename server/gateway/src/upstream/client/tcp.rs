//! Opens TCP connections with a backend's socket options.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::config::TransportConfig;
use crate::protocol::send_buffer;
use crate::upstream::dns::Destination;

/// One address of a destination.
#[derive(Clone)]
pub struct ResolvedAddress {
    pub destination: Arc<Destination>,
    pub ip: IpAddr,
}

#[derive(Clone, Copy)]
pub struct TcpDialer {
    timeout: Option<Duration>,
    keep_alive: Option<Duration>,
    pub deadline: Option<Instant>,
}

impl TcpDialer {
    pub fn new(transport: &TransportConfig) -> Self {
        Self {
            timeout: transport.dialer_timeout,
            keep_alive: transport.dialer_keep_alive,
            deadline: None,
        }
    }

    pub async fn connect(self, address: SocketAddr) -> io::Result<TcpStream> {
        let connecting = TcpStream::connect(address);
        let remaining = self.deadline.map(|deadline| deadline - Instant::now());
        let stream = match self.timeout.into_iter().chain(remaining).min() {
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
}
