//! Tests clients that stall, half-close their connection, send almost nothing, or exceed the connection limit.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::Request;
use hyper_util::rt::{TokioExecutor, TokioIo};
use krakend_gateway::ConnectionLimits;
use krakend_gateway::samples::{RejectionReason, SampleDetail, SampleOptions, SampleQuery};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::raw::{self, TEST_TIMEOUT, read_head, read_to_end};
use crate::support::*;

const GET: &str = "GET /a HTTP/1.1\r\nHost: x\r\n\r\n";

/// Starts a backend that sends an endless body, and reports when the gateway closes the connection.
async fn endless_backend() -> (SocketAddr, mpsc::UnboundedReceiver<()>) {
    let (report, hung_up) = mpsc::unbounded_channel();
    let serve = move |mut stream: tokio::net::TcpStream| {
        let report = report.clone();
        async move {
            read_head(&mut stream).await;
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await;
            while stream.write_all(&vec![0; 1 << 16]).await.is_ok() {}
            let _ = report.send(());
        }
    };
    (raw::backend(serve).await, hung_up)
}

#[tokio::test]
async fn either_timeout_ends_a_download_to_a_stalled_client_over_both_protocols() {
    for (endpoint_timeout, send_timeout_ms) in [("1s", 3_600_000), ("1h", 300)] {
        let (backend, mut hung_up) = endless_backend().await;
        let limits = ConnectionLimits {
            send_timeout: Duration::from_millis(send_timeout_ms),
            ..ConnectionLimits::DEFAULT
        };
        let endpoint = json!({"output_encoding": "no-op", "timeout": endpoint_timeout});
        let gateway =
            TestGateway::with_limits(limits, &json!({"use_h2c": true}), backend, endpoint);

        let _stalled = gateway.write(GET).await;
        let ended = timeout(TEST_TIMEOUT, hung_up.recv()).await;
        assert!(ended.is_ok(), "HTTP/1, timeout {endpoint_timeout}");

        let io = TokioIo::new(gateway.write("").await);
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io);
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let request = Request::get("http://x/a").body(Empty::<Bytes>::new());
        let stalled = sender.send_request(request.unwrap()).await.unwrap();
        let ended = timeout(TEST_TIMEOUT, hung_up.recv()).await;
        assert!(ended.is_ok(), "HTTP/2, timeout {endpoint_timeout}");
        assert!(stalled.into_body().collect().await.is_err());
    }
}

#[tokio::test]
async fn a_client_that_keeps_reading_slowly_outlasts_the_send_timeout() {
    let (backend, mut hung_up) = endless_backend().await;
    let limits = ConnectionLimits {
        send_timeout: Duration::from_secs(3),
        ..ConnectionLimits::DEFAULT
    };
    let endpoint = json!({"output_encoding": "no-op", "timeout": "1h"});
    let gateway = TestGateway::with_limits(limits, &json!({}), backend, endpoint);
    let mut client = gateway.write(GET).await;
    raw::read_slowly(&mut client, Duration::from_secs(7)).await;
    assert!(hung_up.try_recv().is_err());
}

#[tokio::test]
async fn a_response_to_head_has_no_body_over_http2() {
    let (backend, root) = (MockBackend::start().await, json!({"use_h2c": true}));
    let gateway =
        TestGateway::with_limits(ConnectionLimits::DEFAULT, &root, backend.address, json!({}));
    let io = TokioIo::new(gateway.write("").await);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io);
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    for (url, status, length) in [("http://x/a", 405, "22"), ("http://x/b", 404, "18")] {
        let request = Request::head(url).body(Empty::<Bytes>::new());
        let response = sender.send_request(request.unwrap()).await.unwrap();
        assert_eq!(response.status(), status);
        assert_eq!(response.headers()["content-length"], length);
        assert!(
            response
                .into_body()
                .collect()
                .await
                .unwrap()
                .to_bytes()
                .is_empty()
        );
    }
}

#[tokio::test]
async fn a_half_closed_client_gets_its_responses_and_one_that_left_frees_the_backend() {
    let backend = MockBackend::start().await;
    let endpoint = json!({"timeout": "1h", "backend": [{"url_pattern": "/held"}]});
    let gateway = TestGateway::with_endpoint(backend.address, endpoint);

    let mut client = gateway.write(&GET.repeat(2)).await;
    client.shutdown().await.unwrap();
    for request in 1..=2 {
        wait_until("the backend has the request", || {
            backend.request_count() == request
        })
        .await;
        backend.release.notify_one();
    }
    let responses = read_to_end(&mut client).await;
    assert!(responses.starts_with("HTTP/1.1 200 OK\r\n"), "{responses}");
    assert!(responses.contains("}HTTP/1.1 200 OK\r\n"), "{responses}");

    let leaving = gateway.write(GET).await;
    wait_until("the backend has the request", || {
        backend.request_count() == 3
    })
    .await;
    drop(leaving);
    let open_connections = || gateway.statistics.snapshot().open_connections;
    wait_until("the request is abandoned", || open_connections() == 0).await;
}

#[tokio::test]
async fn with_h2c_a_client_that_sends_an_incomplete_preface_is_disconnected() {
    let backend = MockBackend::start().await;
    let root = json!({"use_h2c": true, "read_timeout": "300ms"});
    let limits = ConnectionLimits::DEFAULT;
    let gateway = TestGateway::with_limits(limits, &root, backend.address, json!({}));
    for (prefix, closes) in [("", false), ("P", false), ("PR", true)] {
        let mut client = gateway.write(prefix).await;
        if closes {
            client.shutdown().await.unwrap();
        }
        assert_eq!(read_to_end(&mut client).await, "");
    }
}

#[tokio::test]
async fn beyond_the_connection_limit_health_is_served_and_requests_are_rejected() {
    let backend = MockBackend::start().await;
    let limits = ConnectionLimits {
        max_connections: 2,
        ..ConnectionLimits::DEFAULT
    };
    let endpoint = json!({"timeout": "1h", "backend": [{"url_pattern": "/held"}]});
    let gateway = TestGateway::with_limits(limits, &json!({}), backend.address, endpoint);
    let sampler = gateway.statistics.sampler();
    sampler.enable(SampleOptions {
        detail: SampleDetail::Off,
        slow_threshold: Duration::MAX,
    });
    let mut held = vec![gateway.write(GET).await, gateway.write(GET).await];
    wait_until("both are served", || backend.request_count() == 2).await;
    for _ in 0..2 * limits.max_excess_connections() {
        held.push(gateway.write("G").await);
    }

    let health = gateway.exchange("GET /__health", "").await;
    assert!(health.starts_with("HTTP/1.1 200"), "{health}");
    let rejected = read_to_end(&mut gateway.write(GET).await).await;
    for part in ["HTTP/1.1 503", "Retry-After: 1", "max_connections"] {
        assert!(rejected.contains(part), "{rejected}");
    }
    let counts = sampler.search(&SampleQuery::default()).rejections;
    let counts: Vec<_> = counts
        .iter()
        .map(|it| (it.cause.reason, it.count))
        .collect();
    assert_eq!(counts, [(RejectionReason::MaxConnections, 1)]);

    held.clear();
    let open_connections = || gateway.statistics.snapshot().open_connections;
    wait_until("all have gone", || open_connections() == 0).await;
    let served = gateway.exchange("GET /none", "").await;
    assert!(served.starts_with("HTTP/1.1 404"), "{served}");
}

#[tokio::test]
async fn an_http_1_0_client_gets_a_reset_only_if_a_response_without_a_length_is_cut() {
    for (last_chunk, error) in [("0\r\n\r\n", None), ("", Some(ErrorKind::ConnectionReset))] {
        let backend = raw::backend(move |mut stream| async move {
            read_head(&mut stream).await;
            let prefix = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n100000\r\n";
            let response = [
                &prefix[..],
                &vec![0; 1 << 20],
                b"\r\n",
                last_chunk.as_bytes(),
            ];
            stream.write_all(&response.concat()).await.unwrap();
        });
        let endpoint = json!({"output_encoding": "no-op", "timeout": "1h"});
        let gateway = TestGateway::with_endpoint(backend.await, endpoint);
        let mut client = gateway.write("GET /a HTTP/1.0\r\n\r\n").await;
        let read = tokio::io::copy(&mut client, &mut tokio::io::sink()).await;
        assert_eq!(read.err().map(|it| it.kind()), error);
    }
}

#[tokio::test]
async fn an_idle_http2_client_that_ignores_the_goaway_frees_its_slot() {
    let backend = MockBackend::start().await;
    let limits = ConnectionLimits {
        max_connections: 1,
        send_timeout: Duration::from_secs(3_600),
    };
    let gateway = TestGateway::with_limits(
        limits,
        &json!({"use_h2c": true}),
        backend.address,
        json!({}),
    );
    let _silent = gateway
        .write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        .await;
    wait_until("it has the slot", || {
        gateway.statistics.snapshot().open_connections == 1
    })
    .await;
    let served = async {
        while !gateway
            .exchange("GET /a", "")
            .await
            .starts_with("HTTP/1.1 200")
        {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    timeout(2 * TEST_TIMEOUT, served)
        .await
        .expect("the slot is freed");
}
