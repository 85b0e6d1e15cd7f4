//! Tests requests and responses with more headers than HTTP parsers allow by default.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::*;

const ENDPOINT: &str = r#"{"endpoint": "/few", "backend": [{"url_pattern": "/user"}]}"#;

fn headers(count: usize) -> String {
    (0..count).map(|n| format!("x-{n}: {n}\r\n")).collect()
}

/// Reads a response with a JSON body, and returns its HTTP version and status code.
async fn read_status(stream: &mut TcpStream) -> String {
    let mut response = Vec::new();
    while !response.ends_with(b"}") {
        let byte = stream.read_u8().await;
        response.push(byte.unwrap_or_else(|error| panic!("{error}: {response:?}")));
    }
    String::from_utf8_lossy(&response[..12]).into_owned()
}

#[tokio::test]
async fn a_request_with_hundreds_of_headers_is_accepted_however_it_is_split() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, ENDPOINT);
    let usual = "GET /few HTTP/1.1\r\nhost: x\r\n\r\n";
    for (count, chunk_size) in [
        (101, usize::MAX),
        (101, 100),
        (900, 1_000),
        (900, usize::MAX),
    ] {
        let address = gateway.server.local_addr();
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let large = format!("GET /few HTTP/1.1\r\nhost: x\r\n{}\r\n", headers(count));
        for request in [usual, &large, usual, &large] {
            for part in request.as_bytes().chunks(chunk_size) {
                stream.write_all(part).await.unwrap();
                tokio::task::yield_now().await;
            }
            let status_line = read_status(&mut stream).await;
            assert_eq!(
                status_line, "HTTP/1.1 200",
                "{count} in pieces of {chunk_size}"
            );
        }
    }
}

/// Starts a backend whose responses each have 150 headers.
async fn many_headers_backend() -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut head = Vec::new();
                while let Ok(byte) = stream.read_u8().await {
                    head.push(byte);
                    if head.ends_with(b"\r\n\r\n") {
                        head.clear();
                        let headers = headers(150);
                        let response =
                            format!("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n{headers}\r\n{{}}");
                        stream.write_all(response.as_bytes()).await.unwrap();
                    }
                }
            });
        }
    });
    address
}

#[tokio::test]
async fn a_response_with_more_than_a_hundred_headers_is_accepted() {
    let address = many_headers_backend().await;
    let endpoint = format!(
        r#"{{"endpoint": "/x", "backend": [{{"url_pattern": "/", "host": ["{address}"]}}]}}"#
    );
    let gateway = TestGateway::start(&MockBackend::start().await, &endpoint);
    for _ in 0..3 {
        assert_eq!(gateway.get("/x").await.status, 200);
    }
}
