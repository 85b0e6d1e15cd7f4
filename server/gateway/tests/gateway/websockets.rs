//! Tests proxying WebSockets between a real client and a real server.

use std::net::SocketAddr;
use std::time::Duration;

use futures::{SinkExt as _, StreamExt as _};
use krakend_gateway::{CheckStrictness, check};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::handshake::server::{
    Callback, ErrorResponse, Request, Response,
};
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, accept_hdr_async, client_async};

use crate::log_capture::LogCapture;
use crate::raw::{self, TEST_TIMEOUT, status};
use crate::support::{MockBackend, TestGateway};
use crate::{api_keys, tokens};

type TestWebSocket = WebSocketStream<TcpStream>;

/// A WebSocket backend that passes each accepted connection to the test.
struct WebSocketServer {
    address: SocketAddr,
    sockets: mpsc::UnboundedReceiver<(Request, TestWebSocket)>,
}

/// Records the handshake, and agrees to the subprotocol that it offers.
struct HandshakeRecorder<'r>(&'r mut Request);

impl Callback for HandshakeRecorder<'_> {
    fn on_request(
        self,
        request: &Request,
        mut response: Response,
    ) -> Result<Response, ErrorResponse> {
        self.0.clone_from(request);
        if let Some(protocol) = request.headers().get("sec-websocket-protocol") {
            response
                .headers_mut()
                .insert("sec-websocket-protocol", protocol.clone());
        }
        Ok(response)
    }
}

impl WebSocketServer {
    async fn start() -> Self {
        let (sender, sockets) = mpsc::unbounded_channel();
        let address = raw::backend(move |stream| {
            let sender = sender.clone();
            async move {
                let mut request = Request::default();
                let socket = accept_hdr_async(stream, HandshakeRecorder(&mut request))
                    .await
                    .unwrap();
                sender.send((request, socket)).unwrap();
            }
        });
        Self {
            address: address.await,
            sockets,
        }
    }

    fn gateway(&self, mut options: Value, mut extra: Value) -> TestGateway {
        options["enable_direct_communication"] = true.into();
        extra["websocket"] = options;
        let backend = json!({"url_pattern": "/chat", "host": [format!("ws://{}", self.address)], "disable_host_sanitize": true});
        TestGateway::with_endpoint(
            self.address,
            json!({"input_query_strings": ["room"], "backend": [backend], "extra_config": extra}),
        )
    }

    /// Opens a WebSocket through the gateway, and returns the client's end and the server's end.
    async fn open(&mut self, gateway: &TestGateway) -> (TestWebSocket, TestWebSocket) {
        let client = connect(gateway, &[]).await.unwrap();
        (client, self.sockets.recv().await.unwrap().1)
    }
}

async fn connect(
    gateway: &TestGateway,
    headers: &[(&'static str, &str)],
) -> Result<TestWebSocket, u16> {
    let address = gateway.server.local_addr();
    let mut request = format!("ws://{address}/a?room=1")
        .into_client_request()
        .unwrap();
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    match client_async(request, TcpStream::connect(address).await.unwrap()).await {
        Ok((socket, _)) => Ok(socket),
        Err(Error::Http(response)) => Err(response.status().as_u16()),
        Err(error) => panic!("{error}"),
    }
}

async fn receive(socket: &mut TestWebSocket) -> Message {
    timeout(TEST_TIMEOUT, socket.next())
        .await
        .expect("a message")
        .unwrap()
        .unwrap()
}

async fn close_code(socket: &mut TestWebSocket) -> u16 {
    loop {
        if let Message::Close(frame) = receive(socket).await {
            let _ = socket.flush().await;
            return frame.unwrap().code.into();
        }
    }
}

#[tokio::test]
async fn messages_pass_both_ways_through_a_new_version_until_a_peer_closes() {
    let mut server = WebSocketServer::start().await;
    let gateway = server.gateway(json!({"max_message_size": 4 << 20}), json!({}));
    let (mut client, mut backend) = server.open(&gateway).await;
    assert_eq!(gateway.statistics.snapshot().endpoints[0].status[&101], 1);
    gateway.apply_document(r#"{"version": 3, "endpoints": []}"#);
    for message in [
        Message::text("Zürich"),
        Message::binary(vec![7; 3 << 20]),
        Message::text(""),
    ] {
        let (sent, received) = tokio::join!(client.send(message.clone()), receive(&mut backend));
        assert!(sent.is_ok() && received == message);
        let (sent, received) = tokio::join!(backend.send(message.clone()), receive(&mut client));
        assert!(sent.is_ok() && received == message);
    }
    let frame = CloseFrame {
        code: 4_000.into(),
        reason: "done".into(),
    };
    client.close(Some(frame)).await.unwrap();
    assert_eq!(
        [
            close_code(&mut backend).await,
            close_code(&mut client).await
        ],
        [4_000; 2]
    );
}

#[tokio::test]
async fn the_handshake_passes_the_token_check_and_the_limit() {
    let (mut server, keys) = (WebSocketServer::start().await, tokens::key_file());
    let extra = json!({
        "auth/validator": {"alg": "HS256", "jwk_local_path": keys.path(), "disable_jwk_security": true, "propagate_claims": [["sub", "x-user"]]},
        "qos/ratelimit/router": {"client_max_rate": 2, "client_capacity": 2, "every": "1h", "strategy": "ip"},
    });
    let gateway = server.gateway(
        json!({"input_headers": ["x-user"], "subprotocols": ["chat"]}),
        extra,
    );
    let token = format!("Bearer {}", tokens::token("k", &json!({"sub": "ada"})));
    let headers = [
        ("authorization", token.as_str()),
        ("x-user", "eve"),
        ("sec-websocket-protocol", "other, chat"),
    ];
    assert_eq!(connect(&gateway, &[]).await.err(), Some(401));
    assert_eq!(
        status(
            &gateway
                .exchange(
                    "GET /a",
                    &format!("Authorization: {token}\r\nUpgrade: websocket\r\n")
                )
                .await
        ),
        426
    );
    let _open = connect(&gateway, &headers).await.unwrap();
    let (request, _backend) = server.sockets.recv().await.unwrap();
    let received = ["x-user", "sec-websocket-protocol", "authorization"]
        .map(|it| request.headers().get(it).map(|it| it.to_str().unwrap()));
    assert_eq!(received, [Some("ada"), Some("chat"), None]);
    assert_eq!(request.uri(), "/chat?room=1");
    assert_eq!(connect(&gateway, &headers).await.err(), Some(429));
}

/// socket.io's client polls like this before it upgrades.
#[tokio::test]
async fn a_plain_request_is_passed_on_without_an_upgrade() {
    let backend = MockBackend::start().await;
    let host = format!("ws://{}", backend.address);
    let endpoint = json!({
        "input_query_strings": ["transport"],
        "backend": [{"url_pattern": "/text", "host": [host], "disable_host_sanitize": true}],
        "extra_config": {"websocket": {"enable_direct_communication": true}},
    });
    let gateway = TestGateway::with_endpoint(backend.address, endpoint);
    assert_eq!(
        gateway.get("/a?transport=polling").await.body,
        "plain words"
    );
    let received = backend.last_request();
    assert_eq!(received.uri, "/text?transport=polling");
    assert!(!received.headers.contains_key("upgrade"));
}

#[tokio::test]
async fn revoking_a_key_or_a_token_closes_its_websocket_on_both_sides() {
    let (mut server, key_file) = (WebSocketServer::start().await, tokens::key_file());
    for (extra, credential, revoke) in api_keys::revocable_accesses(key_file.path()) {
        let gateway = server.gateway(json!({}), extra);
        gateway.set_key("acme", "k-1", "gold", u64::MAX);
        let headers = [("authorization", credential.as_str())];
        let mut client = connect(&gateway, &headers).await.unwrap();
        let (_, mut backend) = server.sockets.recv().await.unwrap();
        gateway.revoke_tokens("sub", "another");
        client.send(Message::text("still open")).await.unwrap();
        assert_eq!(receive(&mut backend).await, Message::text("still open"));

        revoke(&gateway);
        let codes = [
            close_code(&mut client).await,
            close_code(&mut backend).await,
        ];
        assert_eq!(codes, [1_008; 2]);
    }
}

#[tokio::test]
async fn the_gateway_closes_with_a_code_that_names_the_cause() {
    let log = LogCapture::global();
    let mut server = WebSocketServer::start().await;
    let gateway = server.gateway(json!({}), json!({}));

    let (mut client, mut backend) = server.open(&gateway).await;
    for (data, is_final) in [(Data::Binary, false), (Data::Continue, true)] {
        let frame = Frame::message(vec![0; 300], OpCode::Data(data), is_final);
        client.send(Message::Frame(frame)).await.unwrap();
    }
    assert_eq!(
        [
            close_code(&mut client).await,
            close_code(&mut backend).await
        ],
        [1_009; 2]
    );
    log.wait_for_line("at least 600 bytes, and max_message_size is 512")
        .await;

    let (mut client, backend) = server.open(&gateway).await;
    drop(backend);
    assert_eq!(close_code(&mut client).await, 1_011);

    let (client, mut backend) = server.open(&gateway).await;
    drop(client);
    assert_eq!(close_code(&mut backend).await, 1_001);

    let (mut client, mut backend) = server.open(&gateway).await;
    let (drained, client, backend) = tokio::join!(
        gateway.server.shutdown(TEST_TIMEOUT),
        close_code(&mut client),
        close_code(&mut backend)
    );
    assert_eq!((drained.unfinished, client, backend), (0, 1_001, 1_001));
}

#[tokio::test]
async fn a_client_that_responds_to_no_ping_is_dropped() {
    let mut server = WebSocketServer::start().await;
    let gateway = server.gateway(json!({"ping_period": "20ms", "pong_wait": "1s"}), json!({}));
    let (mut client, mut backend) = server.open(&gateway).await;
    assert!(receive(&mut client).await.is_ping());
    client.flush().await.unwrap();
    let last = loop {
        let message = receive(&mut backend).await;
        if !message.is_ping() {
            break message;
        }
    };
    assert!(
        last.is_close(),
        "the gateway's own pong is not relayed: {last:?}"
    );
}

#[tokio::test]
async fn a_peer_that_catches_up_slowly_is_not_dropped_for_its_pace_or_its_late_pong() {
    let mut server = WebSocketServer::start().await;
    let options =
        json!({"write_wait": "3s", "pong_wait": "3s", "timeout": "3s", "max_message_size": 10_000});
    let gateway = server.gateway(options, json!({}));
    for is_client_slow in [true, false] {
        let (mut slow, mut fast) = server.open(&gateway).await;
        if !is_client_slow {
            std::mem::swap(&mut slow, &mut fast);
        }
        let sending = async { while fast.send(Message::binary(vec![0; 10_000])).await.is_ok() {} };
        tokio::select! {
            () = raw::read_slowly(slow.get_mut(), Duration::from_secs(8)) => {}
            () = sending => panic!("the socket was closed; slow client: {is_client_slow}"),
        }
    }
}

#[tokio::test]
async fn a_client_that_still_sends_gets_the_last_messages_of_a_backend_that_has_closed() {
    let mut server = WebSocketServer::start().await;
    let gateway = server.gateway(json!({}), json!({}));
    let (mut client, mut backend) = server.open(&gateway).await;
    backend.send(Message::text("last")).await.unwrap();
    backend.close(None).await.unwrap();
    // Keep sending for longer than the gateway would wait for the close handshake during a shutdown.
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        client.send(Message::text("busy")).await.unwrap();
    }
    assert_eq!(receive(&mut client).await, Message::text("last"));
    assert!(receive(&mut client).await.is_close());
}

#[test]
fn multiplexing_is_refused_by_name() {
    let endpoint = json!({"endpoint": "/a", "backend": [{"host": ["http://h:80"]}], "extra_config": {"websocket": {}}});
    let document = json!({"version": 3, "endpoints": [endpoint]}).to_string();
    let report = check(document.as_bytes(), CheckStrictness::Strict);
    assert!(
        report
            .errors()
            .any(|it| it.message.contains("does not multiplex")),
        "{report}"
    );
    assert!(!check(document.as_bytes(), CheckStrictness::Lenient).has_errors());
}

#[tokio::test]
async fn a_backend_that_switches_protocols_unasked_is_an_error() {
    let backend = raw::backend(|mut stream| async move {
        raw::read_head(&mut stream).await;
        let response = b"HTTP/1.1 101 -\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
        let _ = stream.write_all(response).await;
    });
    let gateway = TestGateway::with_endpoint(backend.await, json!({"output_encoding": "no-op"}));
    assert_eq!(status(&gateway.exchange("GET /a", "").await), 500);
}
