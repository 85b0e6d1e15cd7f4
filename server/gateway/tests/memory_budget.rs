//! Tests that optional body copies, for caches and shadow backends, leave memory for other requests. The buffer budget is
//! process-wide, so this test runs in its own process.

use std::net::SocketAddr;

use krakend_gateway::{
    BufferLimits, CheckStrictness, ConnectionLimits, Engine, GatewayStatistics, PortSettings,
    Server, buffered_bytes, listen, parse,
};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const BUDGET_BYTES: usize = 8 << 20;
const BODY_BYTES: usize = 1 << 20;

/// Serves a POST, and responds to a GET with a download that never ends.
async fn stalling_backend() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let mut open = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let response = if stream.read_u8().await.unwrap() == b'P' {
                stream.read_exact(&mut vec![0; BODY_BYTES]).await.unwrap();
                "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}".to_owned()
            } else {
                format!("HTTP/1.1 200 OK\r\n\r\n{}", "a".repeat(BODY_BYTES))
            };
            stream.write_all(response.as_bytes()).await.unwrap();
            open.push(stream);
        }
    });
    address
}

#[tokio::test]
async fn copies_for_a_cache_and_for_a_frozen_shadow_take_at_most_half_of_the_budget() {
    let limits = BufferLimits {
        max_buffer_bytes: BUDGET_BYTES,
        ..BufferLimits::DEFAULT
    };
    limits.install();
    let frozen = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let shadow = json!({"url_pattern": "/", "host": [frozen.local_addr().unwrap()], "extra_config": {"proxy": {"shadow": true}}});
    let document = json!({"version": 3, "timeout": "1h", "host": [stalling_backend().await], "endpoints": [
        {"endpoint": "/", "output_encoding": "no-op", "backend": [{"url_pattern": "/", "extra_config": {"qos/http-cache": {}}}]},
        {"endpoint": "/", "method": "POST", "backend": [{"url_pattern": "/"}, shadow]},
    ]});
    let engine = Engine::new(GatewayStatistics::new());
    let config = parse(document.to_string().as_bytes(), CheckStrictness::Strict);
    engine.apply(config.unwrap().0.into()).unwrap();
    let listener = listen(([127, 0, 0, 1], 0).into()).unwrap();
    let server = Server::start(
        listener,
        engine,
        PortSettings::default(),
        ConnectionLimits::DEFAULT,
    )
    .unwrap();

    let download = "GET / HTTP/1.0\r\n\r\n".to_owned();
    let upload = format!(
        "POST / HTTP/1.0\r\nContent-Length: {BODY_BYTES}\r\n\r\n{}",
        "a".repeat(BODY_BYTES)
    );
    let mut clients = Vec::new();
    for (request, response_bytes) in [(download, BODY_BYTES), (upload, 20)] {
        for _ in 0..10 {
            let mut client = TcpStream::connect(server.local_addr()).await.unwrap();
            client.write_all(request.as_bytes()).await.unwrap();
            let mut response = vec![0; response_bytes];
            client.read_exact(&mut response).await.unwrap();
            assert!(response.starts_with(b"HTTP/1.0 200"));
            clients.push(client);
            assert!(buffered_bytes() <= BUDGET_BYTES / 2, "{}", buffered_bytes());
        }
        assert!(buffered_bytes() >= BODY_BYTES, "copies are made");
    }
}
