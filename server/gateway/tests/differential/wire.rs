//! Sends requests and reads responses as raw bytes, so that no HTTP client normalizes unusual input.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// A request as it goes over the wire.
#[derive(Clone, Debug, Default)]
pub struct RawRequest {
    pub method: String,
    pub target: String,
    pub headers: Vec<(String, String)>,
    pub body: String,
}

impl std::fmt::Display for RawRequest {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} {}", self.method, self.target)?;
        for (name, value) in &self.headers {
            write!(out, " [{name}: {value}]")?;
        }
        if self.body.is_empty() {
            Ok(())
        } else {
            write!(out, " {:?}", self.body)
        }
    }
}

/// A response as the client received it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawResponse {
    /// The status code, or 0 if the connection closed without a response.
    pub status: u16,
    /// The headers, sorted and with lower-case names.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// Returns the header that marks a request body as chunked.
pub fn chunked_header() -> (String, String) {
    ("Transfer-Encoding".to_owned(), "chunked".to_owned())
}

/// Sends a request on a new connection, and waits up to 10 s for the response.
pub async fn send(address: SocketAddr, request: &RawRequest) -> RawResponse {
    let mut text = format!(
        "{} {} HTTP/1.1\r\nHost: gateway.test\r\nConnection: close\r\n",
        request.method, request.target
    );
    for (name, value) in &request.headers {
        text.push_str(&format!("{name}: {value}\r\n"));
    }
    let is_chunked = request.headers.contains(&chunked_header());
    let has_body =
        !request.body.is_empty() || matches!(request.method.as_str(), "POST" | "PUT" | "PATCH");
    if has_body && !is_chunked {
        text.push_str(&format!("Content-Length: {}\r\n", request.body.len()));
    }
    text.push_str("\r\n");
    if !is_chunked {
        text.push_str(&request.body)
    } else if request.body.is_empty() {
        text.push_str("0\r\n\r\n")
    } else {
        let length = request.body.len();
        text.push_str(&format!("{length:x}\r\n{}\r\n0\r\n\r\n", request.body));
    }
    let mut response = Vec::new();
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(text.as_bytes()).await?;
        stream.read_to_end(&mut response).await
    };
    // Ignore timeouts and I/O errors: the bytes received until then count as the response.
    let _ = tokio::time::timeout(Duration::from_secs(10), exchange).await;
    parse_response(&response).unwrap_or_default()
}

fn parse_response(response: &[u8]) -> Option<RawResponse> {
    // Skip the interim response to `Expect: 100-continue`.
    let response = response
        .strip_prefix(b"HTTP/1.1 100 Continue\r\n\r\n")
        .unwrap_or(response);
    let end = response.windows(4).position(|part| part == b"\r\n\r\n")?;
    // Decode the head as ISO 8859-1, which preserves every byte.
    let head: String = response[..end]
        .iter()
        .map(|byte| char::from(*byte))
        .collect();
    let mut lines = head.split("\r\n");
    let status = lines.next()?.split(' ').nth(1)?.parse().ok()?;
    let headers = lines.filter_map(|line| line.split_once(": "));
    let mut headers: Vec<_> = headers
        .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        .collect();
    headers.sort();
    let body = &response[end + 4..];
    let is_chunked = headers.iter().any(|(name, _)| name == "transfer-encoding");
    Some(RawResponse {
        status,
        body: if is_chunked {
            decode_chunked(body)
        } else {
            body.to_vec()
        },
        headers,
    })
}

fn decode_chunked(mut rest: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    while let Some(end) = rest.windows(2).position(|part| part == b"\r\n") {
        let size = std::str::from_utf8(&rest[..end]).unwrap_or_default();
        let size = usize::from_str_radix(size.trim(), 16).unwrap_or(0);
        let chunk = rest.get(end + 2..end + 2 + size).unwrap_or_default();
        if chunk.is_empty() {
            break;
        }
        body.extend_from_slice(chunk);
        rest = rest.get(end + 4 + size..).unwrap_or_default();
    }
    body
}
