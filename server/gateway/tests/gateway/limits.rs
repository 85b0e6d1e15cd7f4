//! Tests that the gateway accepts the same requests and applies the same client timeouts as Go's HTTP server.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::{Empty, StreamBody};
use hyper::Request;
use hyper::body::Frame;
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use krakend_gateway::PortSettings;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::*;

const ENDPOINT: &str = r#"{"endpoint": "/any", "input_headers": ["*"], "input_query_strings": ["*"],
    "backend": [{"url_pattern": "/user"}]}"#;
const REQUEST: &[u8] = b"GET /any HTTP/1.1\r\nhost: x\r\n\r\n";
const TIMEOUT: Duration = Duration::from_millis(300);

fn port(limits: serde_json::Value) -> PortSettings {
    PortSettings::load(limits.as_object().unwrap()).unwrap()
}

/// Sends a request, and reads one response with a JSON body.
async fn send_request(stream: &mut TcpStream, request: &[u8]) -> String {
    stream.write_all(request).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"}") {
        let mut buffer = [0; 4_096];
        match stream.read(&mut buffer).await.unwrap() {
            0 => break,
            read => response.extend_from_slice(&buffer[..read]),
        }
    }
    String::from_utf8(response).unwrap()
}

/// Measures how long it takes until the gateway closes the connection.
async fn time_until_closed(stream: &mut TcpStream) -> Duration {
    let started = Instant::now();
    let _ = stream.read(&mut [0; 1]).await;
    started.elapsed()
}

#[tokio::test]
async fn characters_that_browsers_escape_and_scripts_do_not_are_accepted() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, ENDPOINT);
    let mut stream = TcpStream::connect(gateway.server.local_addr())
        .await
        .unwrap();
    for (query, expected) in [
        ("q=\"a\"", "q=%22a%22"),
        ("filter=price>10", "filter=price%3E10"),
        ("json={\"a\":[1]}", "json=%7B%22a%22%3A%5B1%5D%7D"),
        ("name=Jürgen", "name=J%C3%BCrgen"),
    ] {
        let request = format!("GET /any?{query} HTTP/1.1\r\nhost: x\r\n\r\n");
        let response = send_request(&mut stream, request.as_bytes()).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{query}: {response}");
        assert_eq!(backend.last_request().uri, format!("/user?{expected}"));
    }
}

#[tokio::test]
async fn the_read_header_timeout_does_not_close_idle_connections() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, ENDPOINT);
    gateway
        .server
        .set_port_settings(port(json!({"read_header_timeout": "300ms"})));
    let mut connection = TcpStream::connect(gateway.server.local_addr())
        .await
        .unwrap();
    assert!(
        send_request(&mut connection, REQUEST)
            .await
            .starts_with("HTTP/1.1 200")
    );
    let still_open = tokio::time::timeout(TIMEOUT * 4, connection.read(&mut [0; 1])).await;
    assert!(still_open.is_err(), "closed: {still_open:?}");
    assert!(
        send_request(&mut connection, REQUEST)
            .await
            .starts_with("HTTP/1.1 200")
    );
    connection.write_all(b"GET /any HTT").await.unwrap();
    let elapsed = time_until_closed(&mut connection).await;
    assert!(
        elapsed >= TIMEOUT / 2 && elapsed < TIMEOUT * 40,
        "{elapsed:?}"
    );
}

#[tokio::test]
async fn idle_connections_close_when_the_configuration_says_so() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, ENDPOINT);
    gateway
        .server
        .set_port_settings(port(json!({"idle_timeout": "300ms"})));
    let mut connection = TcpStream::connect(gateway.server.local_addr())
        .await
        .unwrap();
    assert!(
        send_request(&mut connection, REQUEST)
            .await
            .starts_with("HTTP/1.1 200")
    );
    let elapsed = time_until_closed(&mut connection).await;
    assert!(
        elapsed >= TIMEOUT / 2 && elapsed < TIMEOUT * 40,
        "{elapsed:?}"
    );
}

#[tokio::test]
async fn slow_bodies_and_slow_responses_end_at_the_configured_timeouts() {
    let backend = MockBackend::start().await;
    let endpoints = r#"{"endpoint": "/held", "timeout": "1m", "backend": [{"url_pattern": "/held"}]},
        {"endpoint": "/post", "method": "POST", "timeout": "1m", "backend": [{"url_pattern": "/user"}]}"#;
    let gateway = TestGateway::start(&backend, endpoints);
    gateway
        .server
        .set_port_settings(port(json!({"read_timeout": "300ms"})));
    let address = gateway.server.local_addr();
    let mut slow = TcpStream::connect(address).await.unwrap();
    let head = b"POST /post HTTP/1.1\r\nhost: x\r\ncontent-length: 5\r\n\r\nab";
    slow.write_all(head).await.unwrap();
    let elapsed = time_until_closed(&mut slow).await;
    assert!(
        elapsed >= TIMEOUT / 2 && elapsed < TIMEOUT * 40,
        "{elapsed:?}"
    );

    gateway
        .server
        .set_port_settings(port(json!({"write_timeout": "300ms"})));
    let mut late = TcpStream::connect(address).await.unwrap();
    let head = b"GET /held HTTP/1.1\r\nhost: x\r\n\r\n";
    late.write_all(head).await.unwrap();
    let has_request = || backend.requests.lock().iter().any(|it| it.uri == "/held");
    wait_until("the backend is asked", has_request).await;
    tokio::time::sleep(TIMEOUT * 2).await;
    backend.release.notify_one();
    let mut response = Vec::new();
    let _ = late.read_to_end(&mut response).await;
    assert!(
        response.is_empty(),
        "{}",
        String::from_utf8_lossy(&response)
    );
}

/// Opens an HTTP/2 connection to the gateway.
async fn connect_http2<B>(gateway: &TestGateway) -> SendRequest<B>
where
    B: hyper::body::Body<Data = Bytes, Error = Infallible> + Unpin + Send + 'static,
{
    let stream = TcpStream::connect(gateway.server.local_addr()).await;
    let io = TokioIo::new(stream.unwrap());
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await;
    let (sender, connection) = handshake.unwrap();
    tokio::spawn(connection);
    sender
}

#[tokio::test]
async fn a_slow_response_over_http2_ends_only_its_stream() {
    let backend = MockBackend::start().await;
    let endpoints =
        r#"{"endpoint": "/held", "timeout": "1m", "backend": [{"url_pattern": "/held"}]}"#;
    let gateway = TestGateway::start(&backend, &format!("{endpoints}, {ENDPOINT}"));
    let limits = json!({"write_timeout": "300ms", "use_h2c": true});
    gateway.server.set_port_settings(port(limits));
    let mut sender = connect_http2(&gateway).await;
    let mut send_request = async |path: &str| {
        let request = Request::get(format!("http://a.test{path}"));
        let request = request.body(Empty::<Bytes>::new()).unwrap();
        sender.send_request(request).await
    };
    let started = Instant::now();
    let error = send_request("/held").await.expect_err("it is held");
    let elapsed = started.elapsed();
    assert!(
        elapsed >= TIMEOUT / 2 && elapsed < TIMEOUT * 40,
        "{elapsed:?}: {error}"
    );
    assert_eq!(send_request("/any").await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_slow_body_over_http2_ends_only_its_stream() {
    let backend = MockBackend::start().await;
    let post = r#"{"endpoint": "/post", "method": "POST", "timeout": "1m", "backend": [{"url_pattern": "/user"}]}"#;
    let gateway = TestGateway::start(&backend, post);
    let limits = json!({"read_timeout": "300ms", "use_h2c": true});
    gateway.server.set_port_settings(port(limits));
    let mut sender = connect_http2(&gateway).await;
    let mut send_request = async |is_complete: bool| {
        let first = stream::once(async { Ok(Frame::data(Bytes::from_static(b"ab"))) });
        let rest = if is_complete {
            stream::empty().boxed()
        } else {
            stream::pending().boxed()
        };
        let body = StreamBody::new(first.chain(rest).boxed());
        let request = Request::post("http://a.test/post").body(body).unwrap();
        sender.send_request(request).await.unwrap().status()
    };
    let started = Instant::now();
    assert_eq!(send_request(false).await, 408);
    let elapsed = started.elapsed();
    assert!(
        elapsed >= TIMEOUT / 2 && elapsed < TIMEOUT * 40,
        "{elapsed:?}"
    );
    assert_eq!(send_request(true).await, 200);
}

#[tokio::test]
async fn open_connections_follow_new_limits_and_are_then_replaced() {
    let backend = MockBackend::start().await;
    let gateway = TestGateway::start(&backend, ENDPOINT);
    let strict = || port(json!({"max_header_bytes": 8_192, "use_h2c": true}));
    gateway.server.set_port_settings(strict());
    let mut http1 = gateway.write("").await;
    send_request(&mut http1, REQUEST).await;
    let io = TokioIo::new(gateway.write("").await);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io);
    let (mut http2, connection) = handshake.await.unwrap();
    let http2_closed = tokio::spawn(connection);

    gateway.server.set_port_settings(strict());
    assert!(
        !send_request(&mut http1, REQUEST)
            .await
            .contains("Connection: close")
    );
    let request = Request::get("http://x/any").body(Empty::<Bytes>::new());
    http2.send_request(request.unwrap()).await.unwrap();

    gateway
        .server
        .set_port_settings(port(json!({"use_h2c": true})));
    let large = format!(
        "GET /any HTTP/1.1\r\nhost: x\r\nx: {}\r\n\r\n",
        "a".repeat(20_000)
    );
    let response = send_request(&mut http1, large.as_bytes()).await;
    assert!(
        response.starts_with("HTTP/1.1 200") && response.contains("Connection: close"),
        "{response}"
    );
    let closed = tokio::time::timeout(crate::raw::TEST_TIMEOUT, http2_closed).await;
    assert!(closed.is_ok(), "HTTP/2 gets a GOAWAY");
}
