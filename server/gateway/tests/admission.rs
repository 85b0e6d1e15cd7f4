//! Fair admission of uploads that stall. The buffer budget is process-wide, so this test has a process of its own.

use krakend_gateway::{
    BufferLimits, CheckStrictness, Engine, GatewayStatistics, Server, buffered_bytes, parse,
};
use krakend_test_tools::wait_until;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::OwnedReadHalf;
use tokio::net::{TcpListener, TcpStream};

const BUDGET_BYTES: usize = 1_500_000;

/// Sends a body until the connection blocks.
async fn begin_upload(server: &Server, path: &str) -> OwnedReadHalf {
    let client = TcpStream::connect(server.local_addr()).await.unwrap();
    let (reader, mut writer) = client.into_split();
    let head = format!("POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: 9000000000\r\n\r\n");
    writer.write_all(head.as_bytes()).await.unwrap();
    tokio::spawn(async move { while writer.write_all(&[0; 32 * 1024]).await.is_ok() {} });
    reader
}

#[tokio::test]
async fn stalled_uploads_to_one_endpoint_leave_buffers_for_another() {
    BufferLimits {
        max_buffer_bytes: BUDGET_BYTES,
        ..BufferLimits::DEFAULT
    }
    .install();
    let mut backends = Vec::new();
    let mut endpoints = Vec::new();
    for path in ["/stalls", "/other"] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = format!("http://{}", listener.local_addr().unwrap());
        let backend = json!([{"host": [host], "url_pattern": "/", "encoding": "no-op"}]);
        endpoints.push(json!({"endpoint": path, "method": "POST", "output_encoding": "no-op", "backend": backend}));
        backends.push(listener);
    }
    let document = json!({"version": 3, "timeout": "1h", "endpoints": endpoints}).to_string();
    let engine = Engine::new(GatewayStatistics::new());
    engine
        .apply(
            parse(document.as_bytes(), CheckStrictness::Strict)
                .unwrap()
                .0
                .into(),
        )
        .unwrap();
    let server = Server::bind(([127, 0, 0, 1], 0).into(), engine).unwrap();

    let mut open = Vec::new();
    let mut head = [0; 12];
    loop {
        let before = buffered_bytes();
        let mut client = begin_upload(&server, "/stalls").await;
        tokio::select! {
            accepted = backends[0].accept() => open.push(accepted.unwrap()),
            read = client.read_exact(&mut head) => { read.unwrap(); break; },
        }
        wait_until("the upload is counted", || buffered_bytes() > before).await;
    }
    assert_eq!(&head, b"HTTP/1.1 503");
    assert!(buffered_bytes() < BUDGET_BYTES);

    let mut client = begin_upload(&server, "/other").await;
    tokio::select! {
        _ = backends[1].accept() => {}
        _ = client.read_exact(&mut head) => panic!("{}", head.escape_ascii()),
    }
}
