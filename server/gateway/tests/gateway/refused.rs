//! What is no request gets the answer of Go's server, at once.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::peer::{Peer, krakend};
use crate::support::*;

const ENDPOINT: &str =
    r#""endpoints": [{"endpoint": "/x", "method": "POST", "backend": [{"url_pattern": "/user"}]}]"#;

const SENT: [&str; 12] = [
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

/// The answer without its time. It ends with the connection.
async fn answer(address: &str, sent: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(sent).await.unwrap();
    let mut answer = Vec::new();
    let reading = stream.read_to_end(&mut answer);
    let read = tokio::time::timeout(Duration::from_secs(20), reading).await;
    read.expect("the connection ends").unwrap();
    let answer = String::from_utf8(answer).unwrap();
    let lines = answer.lines().filter(|line| !line.starts_with("Date: "));
    lines.collect::<Vec<_>>().join("\n")
}

#[tokio::test]
async fn what_is_no_request_is_answered_as_by_go_s_server() {
    let Some(program) = krakend() else { return };
    let backend = Backend::start().await;
    let gateway = Gateway::unconfigured();
    gateway.apply_members(&backend, ENDPOINT);
    let peer = Peer::start(&program, &backend, ENDPOINT).await;
    let ours = gateway.server.local_addr().to_string();
    let theirs = peer.base.strip_prefix("http://").unwrap();
    let mut differences = Vec::new();
    for sent in SENT {
        let ours = answer(&ours, sent.as_bytes()).await;
        let theirs = answer(theirs, sent.as_bytes()).await;
        if ours != theirs {
            differences.push(format!("{sent:?}\n--- ours\n{ours}\n--- theirs\n{theirs}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn whoever_speaks_tls_to_a_plain_port_hears_it_at_once() {
    let gateway = Gateway::unconfigured();
    let address = gateway.server.local_addr().to_string();
    let hello = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03";
    assert!(answer(&address, hello).await.starts_with("HTTP/1.1 400"));
}
