//! Serves health checks on the accepting thread while the cores are saturated. They would otherwise wait behind
//! all requests, and a balancer would take a busy node out and overload the others.

use std::net::SocketAddr;
use std::time::Duration;

use proxy_header::{ParseConfig, ProxyHeader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::connection::ServerSignals;
use super::connection_limit::{ConnectionAdmission, serve_health_check};
use super::{RequestHandler, accept_failure};
use crate::base::cores;

/// A health check sends its request at once. A connection that is silent for longer goes to a core.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_millis(100);
const PEEK_BYTES: usize = 512;

pub(super) async fn serve<H: RequestHandler>(
    stream: TcpStream,
    peer: SocketAddr,
    admission: ConnectionAdmission,
    handler: H,
    signals: ServerSignals,
) {
    let mut first = [0; PEEK_BYTES];
    if let Ok(Ok(length)) = timeout(FIRST_BYTES_TIMEOUT, stream.peek(&mut first)).await
        && requested_path(&first[..length]).is_some_and(|path| handler.is_health_path(path))
    {
        return Box::pin(serve_health_check(stream, peer, handler, signals)).await;
    }
    let serving = cores::serve(stream, move |stream| {
        admission.serve(stream, peer, handler, signals)
    });
    if let Err(error) = serving {
        accept_failure::record(&error);
    }
}

/// The path of a GET in plain HTTP/1, which may follow a PROXY protocol header.
fn requested_path(bytes: &[u8]) -> Option<&str> {
    let start = ProxyHeader::parse(bytes, ParseConfig::default()).map_or(0, |(_, end)| end);
    let target = bytes[start..].strip_prefix(b"GET ")?;
    let end = target.iter().position(|byte| matches!(byte, b' ' | b'?'))?;
    str::from_utf8(&target[..end]).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_path_at_the_start_of_the_connection_counts() {
        for (bytes, path) in [
            ("GET /__health HTTP/1.1\r\n", Some("/__health")),
            (
                "PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\nGET /up?x HTTP/1.1",
                Some("/up"),
            ),
            ("GET /__health", None),
            ("POST /a HTTP/1.1\r\n\r\nGET /__health ", None),
        ] {
            assert_eq!(requested_path(bytes.as_bytes()), path, "{bytes}");
        }
    }
}
