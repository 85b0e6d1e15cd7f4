//! An invalid or oversized HTTP/2 head fails only its own stream. Each test keeps an upload open on the same connection.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request};
use http_body_util::Empty;
use hyper_util::rt::{TokioExecutor, TokioIo};
use krakend_gateway::ConnectionLimits;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::raw_http2::*;
use crate::support::*;

async fn start(max_header_bytes: usize) -> (MockBackend, TestGateway) {
    let backend = MockBackend::start().await;
    let root = json!({"use_h2c": true, "max_header_bytes": max_header_bytes});
    let endpoint = json!({"method": "POST", "timeout": "1h", "input_headers": ["*"], "input_query_strings": ["*"]});
    let gateway =
        TestGateway::with_limits(ConnectionLimits::DEFAULT, &root, backend.address, endpoint);
    (backend, gateway)
}

/// Encodes a field as a literal that is added to the HPACK table.
fn field(name: &[u8], value: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0x40];
    for string in [name, value] {
        bytes.push(string.len().min(0x7f) as u8);
        if let Some(rest) = string.len().checked_sub(0x7f) {
            bytes.extend([
                rest as u8 | 0x80,
                (rest >> 7) as u8 | 0x80,
                (rest >> 14) as u8,
            ]);
        }
        bytes.extend(string);
    }
    bytes
}

fn head_with(name: &[u8], value: &[u8]) -> Vec<u8> {
    [REQUEST_HEAD, &field(name, value)].concat()
}

fn head_with_target(target: &[u8]) -> Vec<u8> {
    [b"\x83\x86\x01\x01x", &*field(b":path", target)].concat()
}

struct SharedConnection {
    socket: TcpStream,
    last_stream_id: u32,
}

impl SharedConnection {
    async fn open(gateway: &TestGateway) -> Self {
        Self {
            socket: begin_upload(gateway).await,
            last_stream_id: 1,
        }
    }

    /// Sends a request without a body.
    async fn send(&mut self, block: &[u8]) -> StreamOutcome {
        self.last_stream_id += 2;
        let (id, mut kind, mut flags) = (self.last_stream_id, HEADERS, END_STREAM);
        for fragment in block.chunks(16_384) {
            write_frame(&mut self.socket, kind, flags, id, fragment).await;
            (kind, flags) = (CONTINUATION, 0);
        }
        write_frame(&mut self.socket, CONTINUATION, END_HEADERS, id, b"").await;
        await_stream(&mut self.socket, id).await
    }

    async fn finish_upload(mut self) {
        write_frame(&mut self.socket, DATA, END_STREAM, 1, b"").await;
        assert_eq!(await_stream(&mut self.socket, 1).await.status, Some(200));
    }
}

#[tokio::test]
async fn an_invalid_field_resets_only_its_stream() {
    let (_backend, gateway) = start(1 << 20).await;
    let mut connection = SharedConnection::open(&gateway).await;
    let padding = field(b"x-padding", &[b'a'; 40_000]);
    let heads = [
        head_with(b"cookie", b"a=\x01"),
        head_with(b"x-a", b"\x7f"),
        head_with(b"x-a", b"a\r\nx-b: b"),
        head_with(b"X-A", b"1"),
        head_with(b"a[0]", b"1"),
        head_with(b"", b""),
        head_with(b":status", b"x"),
        head_with(b":unknown", b"1"),
        head_with(b":path", b"/a"),
        head_with(b"connection", b"close"),
        head_with(b"te", b"gzip"),
        head_with_target(b"/a b"),
        [b"\x83\x86\x04\x02/a", &*field(b":authority", b"\xe9")].concat(),
        [&field(b":method", b"A B"), &REQUEST_HEAD[1..]].concat(),
        [&field(b"x-a", b"1"), REQUEST_HEAD].concat(),
    ];
    for head in heads {
        assert_eq!(
            connection.send(&head).await,
            RESET,
            "{}",
            head.escape_ascii()
        );
        let in_several_frames = [&*head, &padding].concat();
        assert_eq!(connection.send(&in_several_frames).await, RESET);
    }
    let self_dependent = [b"\0\0\0\xff\x10", REQUEST_HEAD].concat();
    write_frame(
        &mut connection.socket,
        HEADERS,
        END_HEADERS | PRIORITY,
        0xff,
        &self_dependent,
    )
    .await;
    assert_eq!(await_stream(&mut connection.socket, 0xff).await, RESET);
    connection.finish_upload().await;
}

#[tokio::test]
async fn the_fields_of_a_rejected_head_stay_in_the_compression_table() {
    let (backend, gateway) = start(1 << 20).await;
    let mut connection = SharedConnection::open(&gateway).await;
    let rejected = [head_with(b"x-a", b"\x01"), field(b"x-b", b"2")].concat();
    assert_eq!(connection.send(&rejected).await, RESET);
    let with_invalid_entry = [REQUEST_HEAD, b"\xbf"].concat();
    assert_eq!(connection.send(&with_invalid_entry).await, RESET);
    let with_its_name_and_the_valid_entry = [REQUEST_HEAD, b"\x0f\x30\x011\xbe"].concat();
    assert_eq!(
        connection.send(&with_its_name_and_the_valid_entry).await,
        responded(200)
    );
    let requests = backend.requests.lock().clone();
    let mut headers = requests.iter().map(|it| &it.headers);
    let headers = headers.find(|it| it.contains_key("x-a")).unwrap();
    assert_eq!([&headers["x-a"], &headers["x-b"]], ["1", "2"]);
    connection.finish_upload().await;
}

#[tokio::test]
async fn invalid_trailers_reset_only_their_stream() {
    let (_backend, gateway) = start(8_192).await;
    let mut connection = SharedConnection::open(&gateway).await;
    let trailers = [
        (3, field(b"x-a", b"\x01"), RESET),
        (5, field(b"x-a", &[b'a'; 9_000]), RESET),
        (7, field(b"x-a", b"1"), responded(200)),
    ];
    for (id, block, expected) in trailers {
        let socket = &mut connection.socket;
        write_frame(socket, HEADERS, END_HEADERS, id, REQUEST_HEAD).await;
        write_frame(socket, HEADERS, END_HEADERS | END_STREAM, id, &block).await;
        assert_eq!(await_stream(socket, id).await, expected);
    }
    connection.finish_upload().await;
}

#[tokio::test]
async fn a_target_is_escaped_as_over_http1() {
    let (backend, gateway) = start(1 << 20).await;
    let mut connection = SharedConnection::open(&gateway).await;
    let head = head_with_target(b"/a?q=\"caf\xe9\"");
    assert_eq!(connection.send(&head).await, responded(200));
    let requests = backend.requests.lock().clone();
    assert!(requests.iter().any(|it| it.uri == "/user?q=%22caf%E9%22"));
    let too_long = head_with_target(&[b'/'; 70_000]);
    assert_eq!(connection.send(&too_long).await, responded(414));
    connection.finish_upload().await;
}

#[tokio::test]
async fn a_head_far_above_the_limit_gets_431() {
    let (_backend, gateway) = start(8_192).await;
    let mut connection = SharedConnection::open(&gateway).await;
    let long_value = head_with(b"cookie", &[b'a'; 500_000]);
    let repeated_entry = [head_with(b"cookie", &[b'a'; 4_000]), vec![0xbe; 100_000]].concat();
    for head in [long_value, repeated_entry] {
        assert_eq!(connection.send(&head).await, responded(431));
    }
    connection.finish_upload().await;
}

#[tokio::test]
async fn many_invalid_heads_end_their_connection_gracefully() {
    let (_backend, gateway) = start(1 << 20).await;
    let mut connection = SharedConnection::open(&gateway).await;
    while connection.send(&head_with(b"x-a", b"\x01")).await == RESET {}
    assert!(connection.last_stream_id > 1_900);
    connection.finish_upload().await;
}

#[tokio::test]
async fn a_violation_of_hpack_or_of_the_frame_order_closes_the_connection() {
    let (_backend, gateway) = start(8_192).await;
    let unfinished = frame(HEADERS, 0, 3, REQUEST_HEAD);
    let violations = [
        frame(HEADERS, END_HEADERS, 3, b"\x80"),
        frame(CONTINUATION, END_HEADERS, 3, REQUEST_HEAD),
        [&*unfinished, &frame(DATA, 0, 1, b"a")].concat(),
        [&*unfinished, &frame(CONTINUATION, END_HEADERS, 5, b"")].concat(),
        // Just over the limit, so that the gateway has read everything when it closes.
        [unfinished, frame(CONTINUATION, 0, 3, b"").repeat(117_417)].concat(),
    ];
    for violation in violations {
        let mut socket = begin_upload(&gateway).await;
        socket.write_all(&violation).await.unwrap();
        let payload = loop {
            if let (GOAWAY, _, payload) = read_frame(&mut socket).await {
                break payload;
            }
        };
        assert_eq!(payload[4..8], PROTOCOL_ERROR);
    }
}

/// hyper's client uses Huffman codes, both tables and CONTINUATION frames.
#[tokio::test]
async fn random_headers_of_another_encoder_reach_the_backend_unchanged() {
    let (backend, gateway) = start(1 << 20).await;
    let io = TokioIo::new(gateway.write("").await);
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io);
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    let names = [
        "accept",
        "authorization",
        "etag",
        "if-range",
        "referer",
        "www-authenticate",
        "x-a",
        "x-b",
    ];
    for seed in 0..300 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut request = Request::post("http://x/a")
            .body(Empty::<Bytes>::new())
            .unwrap();
        for name in names {
            let length = [1, 1, 1, 5, 60, 900, 9_000][rng.random_range(0..7)];
            let last = if length == 1 { b'#' } else { 0xff };
            let bytes = (0..length)
                .map(|_| rng.random_range(b'!'..=last))
                .filter(|it| *it != 0x7f);
            let value = HeaderValue::from_bytes(&bytes.collect::<Vec<_>>()).unwrap();
            request
                .headers_mut()
                .insert(HeaderName::from_static(name), value);
        }
        let sent = request.headers().clone();
        assert_eq!(sender.send_request(request).await.unwrap().status(), 200);
        let received = backend.last_request().headers;
        for (name, value) in &sent {
            assert_eq!(received[name], value, "seed {seed}");
        }
    }
}
