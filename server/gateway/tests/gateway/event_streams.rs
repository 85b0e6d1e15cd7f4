//! Tests server-sent event streams across a configuration change and a shutdown.

use std::sync::Arc;

use http_body_util::{BodyExt as _, Empty};
use hyper::Request;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use krakend_gateway::ConnectionLimits;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Notify;

use crate::raw::{self, TEST_TIMEOUT, read_head};
use crate::support::TestGateway;

#[tokio::test]
async fn an_open_stream_is_counted_outlives_its_version_and_ends_properly_at_shutdown() {
    for is_http2 in [false, true] {
        let next_event = Arc::new(Notify::new());
        let trigger = next_event.clone();
        let backend = raw::backend(move |mut stream| {
            let next_event = next_event.clone();
            async move {
                read_head(&mut stream).await;
                stream
                    .write_all(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n")
                    .await
                    .unwrap();
                loop {
                    next_event.notified().await;
                    stream.write_all(b"data: 1\n\n").await.unwrap();
                }
            }
        });
        let endpoint = json!({"output_encoding": "no-op", "timeout": "1h"});
        let gateway = TestGateway::with_limits(
            ConnectionLimits::DEFAULT,
            &json!({"use_h2c": true}),
            backend.await,
            endpoint,
        );
        let client = Client::builder(TokioExecutor::new())
            .http2_only(is_http2)
            .build_http();
        let request = Request::get(gateway.url("/a")).body(Empty::<bytes::Bytes>::new());
        let mut body = client.request(request.unwrap()).await.unwrap().into_body();
        assert_eq!(gateway.statistics.snapshot().endpoints[0].status[&200], 1);

        gateway.apply_document(r#"{"version": 3, "endpoints": []}"#);
        trigger.notify_one();
        assert_eq!(
            body.frame().await.unwrap().unwrap().into_data().unwrap(),
            "data: 1\n\n"
        );

        let (drained, rest) = tokio::join!(gateway.server.shutdown(TEST_TIMEOUT), body.collect());
        assert!(drained.unfinished == 0 && rest.is_ok(), "{rest:?}");
    }
}

#[tokio::test]
async fn a_compressed_event_is_passed_on_before_the_next_one() {
    let backend = raw::backend(|mut stream| async move {
        read_head(&mut stream).await;
        let head =
            b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nContent-Encoding: gzip\r\n\r\n";
        let mut encoder = flate2::write::GzEncoder::new(head.to_vec(), flate2::Compression::fast());
        std::io::Write::write_all(&mut encoder, b"data: 1\r\n\r\n").unwrap();
        std::io::Write::flush(&mut encoder).unwrap();
        stream.write_all(encoder.get_ref()).await.unwrap();
        std::future::pending::<()>().await;
    });
    let endpoint = json!({"output_encoding": "no-op", "timeout": "30s"});
    let gateway = TestGateway::with_endpoint(backend.await, endpoint);
    let mut stream = gateway.write("GET /a HTTP/1.0\r\n\r\n").await;
    read_head(&mut stream).await;
    assert_eq!(
        read_head(&mut stream).await.as_deref(),
        Some("data: 1\r\n\r\n")
    );
}
