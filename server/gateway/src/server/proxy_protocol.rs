//! The PROXY protocol, versions 1 and 2, by which a TCP load balancer passes on its client's address.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use proxy_header::{Error, ParseConfig, ProxyHeader};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

/// The timeout for the PROXY header. It is short, because a load balancer sends the header at once.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
const PEEK_BYTES: usize = 512;

/// Whether these bytes begin like a header. The HTTP parser has skipped the two empty lines with which version 2 begins.
pub(super) fn begins_with_header(bytes: &[u8]) -> bool {
    bytes.starts_with(b"PROXY ") || bytes.starts_with(b"\0\r\nQUIT\n")
}

/// Reads the header and no byte more, and returns the client's address. That is `peer` for the balancer's own connections.
/// `None` if the connection begins with something else, which is then left unread.
pub(super) async fn read_client_address(
    stream: &mut TcpStream,
    peer: SocketAddr,
) -> io::Result<Option<SocketAddr>> {
    let reading = async {
        let (mut header, mut peeked) = (Vec::new(), vec![0; PEEK_BYTES]);
        loop {
            let (consumed, length) = (header.len(), stream.peek(&mut peeked).await?);
            header.extend_from_slice(&peeked[..length]);
            let (end, client) = match ProxyHeader::parse(&header, ParseConfig::default()) {
                Ok((parsed, end)) => (
                    end,
                    Some(parsed.proxied_address().map_or(peer, |it| it.source)),
                ),
                Err(Error::BufferTooShort) if length > 0 => (header.len(), None),
                Err(_) if consumed == 0 && length > 0 => return Ok(None),
                Err(error) => return Err(io::Error::other(error)),
            };
            stream
                .read_exact(&mut peeked[..end.saturating_sub(consumed)])
                .await?;
            if client.is_some() {
                return Ok(client);
            }
        }
    };
    tokio::time::timeout(HEADER_TIMEOUT, reading).await?
}
