//! Opens the connection to a manager's node port that TLS then runs on.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;

use rand::seq::SliceRandom;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A TCP connection, or a tunnel through a proxy.
pub trait ByteStream: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> ByteStream for T {}

/// A connection to a manager, before the TLS handshake.
pub struct DialedStream {
    pub stream: Pin<Box<dyn ByteStream>>,
    /// This machine's IP address on the connection.
    pub local_ip: IpAddr,
    /// The address that leads to the same manager again, as far as the dialer knows one.
    pub peer: String,
}

/// A way to reach managers.
pub trait ManagerDialer: Sync {
    /// Connects to `address`, which is `host:port`.
    fn dial(&self, address: &str) -> impl Future<Output = io::Result<DialedStream>> + Send;

    /// The host and port of the proxy in between, for error messages.
    fn proxy(&self) -> Option<String> {
        None
    }
}

/// Connects without a proxy. The host name is resolved on every call.
#[derive(Clone, Copy, Debug)]
pub struct DirectDialer;

impl ManagerDialer for DirectDialer {
    async fn dial(&self, address: &str) -> io::Result<DialedStream> {
        let resolved = tokio::net::lookup_host(address).await?;
        let addresses = shuffled(resolved.collect());
        let stream = TcpStream::connect(&addresses[..]).await?;
        stream.set_nodelay(true)?;
        Ok(DialedStream {
            local_ip: stream.local_addr()?.ip(),
            peer: stream.peer_addr()?.to_string(),
            stream: Box::pin(stream),
        })
    }
}

/// Shuffles the addresses, so that retries do not all reach the same unusable manager. The resolver's preferred address family
/// stays first.
fn shuffled(mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let prefers_ipv4 = addresses.first().is_some_and(SocketAddr::is_ipv4);
    addresses.shuffle(&mut rand::rng());
    addresses.sort_by_key(|it| it.is_ipv4() != prefers_ipv4);
    addresses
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
