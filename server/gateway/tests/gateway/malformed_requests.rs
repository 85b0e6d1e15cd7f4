//! Tests that a malformed request immediately gets the same response as from Go's HTTP server.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::reference::{KrakendProcess, find_krakend};
use crate::support::*;

const ENDPOINT: &str =
    r#""endpoints": [{"endpoint": "/x", "method": "POST", "backend": [{"url_pattern": "/user"}]}]"#;

const MALFORMED_REQUESTS: [&str; 12] = [
    "GET / HTTP/1.1\r\n\r\n",
    "GET / HTTP/1.1\r\nhost: a b\r\n\r\n",
    "GET / HTTP/1.1\r\nhost: a\r\nhost: a\r\n\r\n",
    "GET / HTTP/1.2\r\n\r\n",
    "GET / HTTP/3.0\r\n\r\n",
    "GET users HTTP/1.1\r\nhost: a\r\n\r\n",
    "GET /\r\n\r\n",
    "POST /x HTTP/1.1\r\nhost: a\r\ncontent-length: a\r\n\r\n",
    "POST /x HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nab",
    "POST /x HTTP/1.1\r\nhost: a\r\ntransfer-encoding: gzip\r\n\r\n",
    "GET / HTTP/1.1\r\nhost: a\r\nexpect: tea\r\n\r\n",
    "GET /\u{1} HTTP/1.1\r\nhost: a\r\n\r\n",
];

/// Sends the bytes, reads until the connection closes, and returns the response without its `Date` header.
async fn send_raw(address: &str, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request).await.unwrap();
    let mut response = Vec::new();
    let reading = stream.read_to_end(&mut response);
    let read = tokio::time::timeout(Duration::from_secs(20), reading).await;
    read.expect("the connection ends").unwrap();
    let response = String::from_utf8(response).unwrap();
    let lines = response.lines().filter(|line| !line.starts_with("Date: "));
    lines.collect::<Vec<_>>().join("\n")
}

#[tokio::test]
async fn malformed_requests_get_the_same_response_as_from_go_s_server() {
    let Some(binary) = find_krakend() else { return };
    let backend = MockBackend::start().await;
    let gateway = TestGateway::unconfigured();
    gateway.apply_members(&backend, ENDPOINT);
    let krakend = KrakendProcess::start(&binary, &backend, ENDPOINT).await;
    let ours = gateway.server.local_addr().to_string();
    let theirs = krakend.base_url.strip_prefix("http://").unwrap();
    let mut differences = Vec::new();
    for request in MALFORMED_REQUESTS {
        let ours = send_raw(&ours, request.as_bytes()).await;
        let theirs = send_raw(theirs, request.as_bytes()).await;
        if ours != theirs {
            differences.push(format!(
                "{request:?}\n--- ours\n{ours}\n--- theirs\n{theirs}"
            ));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn a_tls_handshake_on_a_plain_port_gets_400_at_once() {
    let gateway = TestGateway::unconfigured();
    let address = gateway.server.local_addr().to_string();
    let hello = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03";
    assert!(send_raw(&address, hello).await.starts_with("HTTP/1.1 400"));
}
