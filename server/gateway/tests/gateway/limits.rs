//! What Go's server takes from clients, and how long it waits for them.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::{Empty, StreamBody};
use hyper::Request;
use hyper::body::Frame;
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use krakend_gateway::Port;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::*;

const ANY: &str = r#"{"endpoint": "/any", "input_headers": ["*"], "input_query_strings": ["*"],
    "backend": [{"url_pattern": "/user"}]}"#;
const ASK: &[u8] = b"GET /any HTTP/1.1\r\nhost: x\r\n\r\n";
const LIMIT: Duration = Duration::from_millis(300);

fn port(limits: serde_json::Value) -> Port {
    Port::load(limits.as_object().unwrap()).unwrap()
}

/// Sends, and reads one answer with a body.
async fn ask(stream: &mut TcpStream, request: &[u8]) -> String {
    stream.write_all(request).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"}") {
        let mut part = [0; 4_096];
        match stream.read(&mut part).await.unwrap() {
            0 => break,
            read => answer.extend_from_slice(&part[..read]),
        }
    }
    String::from_utf8(answer).unwrap()
}

/// How long it took until the connection was closed.
async fn closed_after(stream: &mut TcpStream) -> Duration {
    let began = Instant::now();
    let _ = stream.read(&mut [0; 1]).await;
    began.elapsed()
}

#[tokio::test]
async fn characters_that_browsers_escape_and_scripts_do_not_are_taken() {
    let backend = Backend::start().await;
    let gateway = Gateway::start(&backend, ANY);
    let mut stream = TcpStream::connect(gateway.server.local_addr())
        .await
        .unwrap();
    for (query, seen) in [
        ("q=\"a\"", "q=%22a%22"),
        ("filter=price>10", "filter=price%3E10"),
        ("json={\"a\":[1]}", "json=%7B%22a%22%3A%5B1%5D%7D"),
        ("name=Jürgen", "name=J%C3%BCrgen"),
    ] {
        let request = format!("GET /any?{query} HTTP/1.1\r\nhost: x\r\n\r\n");
        let answer = ask(&mut stream, request.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{query}: {answer}");
        assert_eq!(backend.last().uri, format!("/user?{seen}"));
    }
}

#[tokio::test]
async fn the_time_for_a_head_does_not_close_connections_that_wait_for_their_next_request() {
    let backend = Backend::start().await;
    let gateway = Gateway::start(&backend, ANY);
    gateway
        .server
        .set_port(port(json!({"read_header_timeout": "300ms"})));
    let mut kept = TcpStream::connect(gateway.server.local_addr())
        .await
        .unwrap();
    assert!(ask(&mut kept, ASK).await.starts_with("HTTP/1.1 200"));
    let still_open = tokio::time::timeout(LIMIT * 4, kept.read(&mut [0; 1])).await;
    assert!(still_open.is_err(), "closed: {still_open:?}");
    assert!(ask(&mut kept, ASK).await.starts_with("HTTP/1.1 200"));
    kept.write_all(b"GET /any HTT").await.unwrap();
    let took = closed_after(&mut kept).await;
    assert!(took >= LIMIT / 2 && took < LIMIT * 40, "{took:?}");
}

#[tokio::test]
async fn idle_connections_close_when_the_configuration_says_so() {
    let backend = Backend::start().await;
    let gateway = Gateway::start(&backend, ANY);
    gateway
        .server
        .set_port(port(json!({"idle_timeout": "300ms"})));
    let mut kept = TcpStream::connect(gateway.server.local_addr())
        .await
        .unwrap();
    assert!(ask(&mut kept, ASK).await.starts_with("HTTP/1.1 200"));
    let took = closed_after(&mut kept).await;
    assert!(took >= LIMIT / 2 && took < LIMIT * 40, "{took:?}");
}

#[tokio::test]
async fn slow_bodies_and_slow_answers_end_when_the_configuration_says_so() {
    let backend = Backend::start().await;
    let endpoints = r#"{"endpoint": "/held", "timeout": "1m", "backend": [{"url_pattern": "/held"}]},
        {"endpoint": "/post", "method": "POST", "timeout": "1m", "backend": [{"url_pattern": "/user"}]}"#;
    let gateway = Gateway::start(&backend, endpoints);
    gateway
        .server
        .set_port(port(json!({"read_timeout": "300ms"})));
    let address = gateway.server.local_addr();
    let mut slow = TcpStream::connect(address).await.unwrap();
    let head = b"POST /post HTTP/1.1\r\nhost: x\r\ncontent-length: 5\r\n\r\nab";
    slow.write_all(head).await.unwrap();
    let took = closed_after(&mut slow).await;
    assert!(took >= LIMIT / 2 && took < LIMIT * 40, "{took:?}");

    gateway
        .server
        .set_port(port(json!({"write_timeout": "300ms"})));
    let mut late = TcpStream::connect(address).await.unwrap();
    let head = b"GET /held HTTP/1.1\r\nhost: x\r\n\r\n";
    late.write_all(head).await.unwrap();
    let is_asked = || {
        backend
            .seen
            .lock()
            .unwrap()
            .iter()
            .any(|it| it.uri == "/held")
    };
    eventually("the backend is asked", is_asked).await;
    tokio::time::sleep(LIMIT * 2).await;
    backend.release.notify_one();
    let mut answer = Vec::new();
    let _ = late.read_to_end(&mut answer).await;
    assert!(answer.is_empty(), "{}", String::from_utf8_lossy(&answer));
}

/// A client of HTTP/2.
async fn http2<B>(gateway: &Gateway) -> SendRequest<B>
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
async fn a_slow_answer_over_http2_ends_alone() {
    let backend = Backend::start().await;
    let endpoints =
        r#"{"endpoint": "/held", "timeout": "1m", "backend": [{"url_pattern": "/held"}]}"#;
    let gateway = Gateway::start(&backend, &format!("{endpoints}, {ANY}"));
    let limits = json!({"write_timeout": "300ms", "use_h2c": true});
    gateway.server.set_port(port(limits));
    let mut sender = http2(&gateway).await;
    let mut ask = async |path: &str| {
        let request = Request::get(format!("http://a.test{path}"));
        let request = request.body(Empty::<Bytes>::new()).unwrap();
        sender.send_request(request).await
    };
    let began = Instant::now();
    let error = ask("/held").await.expect_err("it is held");
    let took = began.elapsed();
    assert!(took >= LIMIT / 2 && took < LIMIT * 40, "{took:?}: {error}");
    assert_eq!(ask("/any").await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_slow_body_over_http2_ends_alone() {
    let backend = Backend::start().await;
    let post = r#"{"endpoint": "/post", "method": "POST", "timeout": "1m", "backend": [{"url_pattern": "/user"}]}"#;
    let gateway = Gateway::start(&backend, post);
    let limits = json!({"read_timeout": "300ms", "use_h2c": true});
    gateway.server.set_port(port(limits));
    let mut sender = http2(&gateway).await;
    let mut ask = async |is_whole: bool| {
        let first = stream::once(async { Ok(Frame::data(Bytes::from_static(b"ab"))) });
        let rest = match is_whole {
            true => stream::empty().boxed(),
            false => stream::pending().boxed(),
        };
        let body = StreamBody::new(first.chain(rest).boxed());
        let request = Request::post("http://a.test/post").body(body).unwrap();
        sender.send_request(request).await.unwrap().status()
    };
    let began = Instant::now();
    assert_eq!(ask(false).await, 408);
    let took = began.elapsed();
    assert!(took >= LIMIT / 2 && took < LIMIT * 40, "{took:?}");
    assert_eq!(ask(true).await, 200);
}

#[tokio::test]
async fn open_connections_follow_new_limits_and_are_then_replaced() {
    let backend = Backend::start().await;
    let gateway = Gateway::start(&backend, ANY);
    let strict = || port(json!({"max_header_bytes": 8_192, "use_h2c": true}));
    gateway.server.set_port(strict());
    let mut http1 = gateway.write("").await;
    ask(&mut http1, ASK).await;
    let io = TokioIo::new(gateway.write("").await);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io);
    let (mut http2, connection) = handshake.await.unwrap();
    let http2_closed = tokio::spawn(connection);

    gateway.server.set_port(strict());
    assert!(!ask(&mut http1, ASK).await.contains("Connection: close"));
    let request = Request::get("http://x/any").body(Empty::<Bytes>::new());
    http2.send_request(request.unwrap()).await.unwrap();

    gateway.server.set_port(port(json!({"use_h2c": true})));
    let large = format!(
        "GET /any HTTP/1.1\r\nhost: x\r\nx: {}\r\n\r\n",
        "a".repeat(20_000)
    );
    let response = ask(&mut http1, large.as_bytes()).await;
    assert!(
        response.starts_with("HTTP/1.1 200") && response.contains("Connection: close"),
        "{response}"
    );
    let closed = tokio::time::timeout(crate::raw::PATIENCE, http2_closed).await;
    assert!(closed.is_ok(), "HTTP/2 gets a GOAWAY");
}
