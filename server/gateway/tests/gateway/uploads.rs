//! Request bodies that stall, trickle, or are abandoned.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::{Full, StreamBody};
use hyper::Request;
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use krakend_gateway::ConnectionLimits;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

use crate::raw::{self, read_head, read_to_end, status};
use crate::raw_http2::*;
use crate::support::*;

const POST: &str = "POST /a HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n";

/// Starts a gateway whose backend responds once it has the whole chunked body. That body ends with an empty line, so `read_head`
/// can read it.
async fn gateway(send_timeout: Duration, extra_config: Value) -> TestGateway {
    let backend = raw::backend(|mut stream| async move {
        read_head(&mut stream).await;
        if read_head(&mut stream).await.is_some() {
            let response = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}";
            let _ = stream.write_all(response).await;
        }
    });
    let limits = ConnectionLimits {
        send_timeout,
        ..ConnectionLimits::DEFAULT
    };
    let endpoint = json!({"method": "POST", "timeout": "1h", "extra_config": extra_config});
    TestGateway::with_limits(limits, &json!({"use_h2c": true}), backend.await, endpoint)
}

#[tokio::test]
async fn a_stalled_body_gets_408_over_both_protocols_whether_it_is_streamed_or_buffered() {
    let schema = json!({"validation/json-schema": {"type": "object"}});
    for extra_config in [json!({}), schema] {
        let gateway = gateway(Duration::from_millis(300), extra_config.clone()).await;
        let mut client = gateway.write(&format!("{POST}\r\nab")).await;
        assert_eq!(
            status(&read_to_end(&mut client).await),
            408,
            "{extra_config}"
        );

        let io = TokioIo::new(gateway.write("").await);
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io);
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let first = Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"ab")));
        let body = StreamBody::new(stream::iter([first]).chain(stream::pending()));
        let response = sender.send_request(Request::post("http://x/a").body(body).unwrap());
        let response = tokio::time::timeout(raw::TEST_TIMEOUT, response).await;
        assert_eq!(response.unwrap().unwrap().status(), 408, "{extra_config}");
    }
}

#[tokio::test]
async fn a_body_that_keeps_coming_outlasts_the_send_timeout() {
    let gateway = gateway(Duration::from_secs(3), json!({})).await;
    let mut client = gateway
        .write(&format!("{POST}Connection: close\r\n\r\n"))
        .await;
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_millis(400)).await;
        client.write_all(b"a").await.unwrap();
    }
    assert_eq!(status(&read_to_end(&mut client).await), 200);
}

/// `POST http://x/b` in HPACK. No endpoint matches this path.
const UNROUTED_HEAD: &[u8] = b"\x83\x86\x04\x02/b\x01\x01x";

#[tokio::test]
async fn refused_http2_uploads_end_their_connection_gracefully_and_cost_no_other_response() {
    let gateway = gateway(Duration::from_secs(3_600), json!({})).await;
    let mut client = begin_upload(&gateway).await;
    let mut rejected = 0;
    for stream_id in (3..).step_by(2) {
        write_frame(&mut client, HEADERS, END_HEADERS, stream_id, UNROUTED_HEAD).await;
        if await_stream(&mut client, stream_id).await.is_closing {
            break;
        }
        write_frame(&mut client, DATA, END_STREAM, stream_id, b"late").await;
        rejected += 1;
        assert!(rejected < 3_000, "the connection never ends");
    }
    write_frame(&mut client, DATA, END_STREAM, 1, b"").await;
    assert_eq!(await_stream(&mut client, 1).await.status, Some(200));
}

#[tokio::test]
async fn http2_requests_that_are_cancelled_at_once_cost_no_other_response() {
    let gateway = gateway(Duration::from_secs(3_600), json!({})).await;
    let mut client = begin_upload(&gateway).await;
    let cancelled = (3..).step_by(2).take(200).flat_map(|stream_id| {
        let head = frame(HEADERS, END_HEADERS | END_STREAM, stream_id, UNROUTED_HEAD);
        [head, frame(RST_STREAM, 0, stream_id, &NO_ERROR)].concat()
    });
    let cancelled: Vec<_> = cancelled.collect();
    client.write_all(&cancelled).await.unwrap();
    write_frame(&mut client, DATA, END_STREAM, 1, b"").await;
    assert_eq!(await_stream(&mut client, 1).await, responded(200));
}

#[tokio::test]
async fn an_http2_upload_that_is_reset_without_an_error_does_not_arrive_as_complete() {
    let (accepted, mut connections) = mpsc::unbounded_channel();
    let backend = raw::backend(move |stream| {
        accepted.send(stream).unwrap();
        std::future::ready(())
    });
    let endpoint = json!({"method": "POST", "timeout": "1h", "output_encoding": "no-op"});
    let root = json!({"use_h2c": true});
    let gateway =
        TestGateway::with_limits(ConnectionLimits::DEFAULT, &root, backend.await, endpoint);

    let mut client = begin_upload(&gateway).await;
    let mut upstream = connections.recv().await.unwrap();
    read_head(&mut upstream).await.unwrap();
    let mut chunk = [0; 7];
    upstream.read_exact(&mut chunk).await.unwrap();
    assert_eq!(&chunk, b"2\r\nab\r\n");
    write_frame(&mut client, RST_STREAM, 0, 1, &NO_ERROR).await;
    assert_eq!(read_to_end(&mut upstream).await, "");
}

#[tokio::test]
async fn an_upload_that_outlasts_the_timeout_does_not_open_the_circuit_breaker() {
    let backend = MockBackend::start().await;
    let breaker = json!({"qos/circuit-breaker": {"max_errors": 0, "timeout": 3_600}});
    let backends = json!([{"url_pattern": "/user", "extra_config": breaker}]);
    let endpoint = json!({"method": "POST", "timeout": "3s", "backend": backends});
    let gateway = TestGateway::with_endpoint(backend.address, endpoint);
    for (body, expected) in [("ab", 500), ("0123456789", 200)] {
        let mut client = gateway.write(&format!("{POST}\r\n{body}")).await;
        assert_eq!(status(&read_head(&mut client).await.unwrap()), expected);
    }
}

#[tokio::test]
async fn a_script_that_reads_a_body_beyond_the_limit_leaves_the_client_its_413() {
    let extra = json!({"proxy": {"max_payload": 1}, "modifier/lua-proxy": {"pre": "request.load():body()"}});
    let gateway = gateway(raw::TEST_TIMEOUT, extra).await;
    let request =
        "POST /a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n";
    let mut client = gateway.write(request).await;
    assert_eq!(status(&read_head(&mut client).await.unwrap()), 413);
}

#[tokio::test]
async fn a_static_fallback_does_not_hide_a_rejected_body() {
    let extra = json!({"proxy": {"static": {"strategy": "errored", "data": {"a": 1}}}});
    let gateway = gateway(Duration::from_millis(300), extra).await;
    let mut client = gateway.write(&format!("{POST}\r\nab")).await;
    assert_eq!(status(&read_head(&mut client).await.unwrap()), 408);
}

#[tokio::test]
async fn an_http2_upload_that_waits_for_the_connection_window_is_not_timed_out() {
    const SEND_TIMEOUT: Duration = Duration::from_secs(1);
    const BODY_BYTES: u64 = 32 << 20;
    let backend = raw::backend(|mut stream| async move {
        if read_head(&mut stream).await.unwrap().contains("stall") {
            tokio::time::sleep(4 * SEND_TIMEOUT).await;
        }
        let _ = tokio::io::copy(&mut (&mut stream).take(BODY_BYTES), &mut tokio::io::sink()).await;
        let _ = stream
            .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
            .await;
    });
    let limits = ConnectionLimits {
        send_timeout: SEND_TIMEOUT,
        ..ConnectionLimits::DEFAULT
    };
    let endpoint = json!({"method": "POST", "timeout": "1h", "input_headers": ["*"], "input_query_strings": ["*"]});
    let gateway =
        TestGateway::with_limits(limits, &json!({"use_h2c": true}), backend.await, endpoint);
    let io = TokioIo::new(gateway.write("").await);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io);
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    let body = Full::new(Bytes::from(vec![0; BODY_BYTES as usize]));
    let uploads = ["http://x/a?stall=1", "http://x/a?stall=2", "http://x/a"]
        .map(|url| sender.send_request(Request::post(url).body(body.clone()).unwrap()));
    for response in futures::future::join_all(uploads).await {
        assert_eq!(response.unwrap().status(), 200);
    }
}
