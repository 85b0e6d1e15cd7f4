//! `krakend-node/pass-through`, and the encodings that a backend is offered.

use std::time::Duration;

use hyper::Request;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use crate::raw::{self, read_head, status};
use crate::support::{MockBackend, TestGateway, client, send};

fn endpoint(url_pattern: &str) -> Value {
    json!({
        "output_encoding": "no-op",
        "extra_config": {"krakend-node/pass-through": {"public_path": "/shop"}},
        "backend": [{"url_pattern": url_pattern, "encoding": "no-op"}],
    })
}

#[tokio::test]
async fn a_redirect_reaches_the_client_with_its_cookie_and_a_public_location() {
    let backend = raw::backend(|mut stream| async move {
        read_head(&mut stream).await;
        let own = stream.local_addr().unwrap();
        let head = format!(
            "HTTP/1.1 303 -\r\nLocation: http://{own}/home\r\nSet-Cookie: a=1\r\nContent-Length: 0\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
    });
    let response = TestGateway::with_endpoint(backend.await, endpoint("/login"))
        .get("/a")
        .await;
    assert_eq!(response.status, 303);
    assert_eq!(response.header("location"), Some("/shop/home"));
    assert_eq!(response.header("set-cookie"), Some("a=1"));
}

#[tokio::test]
async fn head_reaches_the_backend_only_past_the_checks_of_get() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::with_endpoint(backend.address, endpoint("/text"));
    let response = gateway.exchange("HEAD /a", "").await.to_lowercase();
    assert!(
        response.contains("content-length: 11\r\n") && response.ends_with("\r\n\r\n"),
        "{response}"
    );
    assert_eq!(backend.last_request().method, "HEAD");

    let mut guarded = endpoint("/text");
    guarded["extra_config"]["krakend-node/ip-filter"] =
        json!({"CIDR": ["10.0.0.0/8"], "allow": true});
    let gateway = TestGateway::with_endpoint(backend.address, guarded);
    assert_eq!(status(&gateway.exchange("HEAD /a", "").await), 403);
    assert_eq!(backend.request_count(), 1);
}

#[tokio::test]
async fn a_stream_outlasts_the_timeout() {
    let backend = raw::backend(|mut stream| async move {
        read_head(&mut stream).await;
        stream
            .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n")
            .await
            .unwrap();
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        stream.write_all(b"late").await.unwrap();
    });
    let mut endpoint = endpoint("/events");
    endpoint["timeout"] = "2s".into();
    assert_eq!(
        TestGateway::with_endpoint(backend.await, endpoint)
            .get("/a")
            .await
            .body,
        "late"
    );
}

#[tokio::test]
async fn only_a_backend_that_is_not_decoded_is_offered_every_encoding() {
    let backend = MockBackend::start().await;
    for (encoding, offered) in [("json", "gzip"), ("no-op", "br, gzip")] {
        let endpoint = json!({"output_encoding": encoding, "input_headers": ["Accept-Encoding"]});
        let gateway = TestGateway::with_endpoint(backend.address, endpoint);
        send(
            &client(),
            Request::get(gateway.url("/a")).header("accept-encoding", "br, gzip"),
        )
        .await;
        assert_eq!(backend.last_request().headers["accept-encoding"], offered);
    }
}
