//! A test client and a mock backend that work with raw bytes instead of an HTTP library.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use krakend_gateway::{ConnectionLimits, Engine, GatewayStatistics, PortSettings, Server};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::support::TestGateway;

/// The timeout for anything that should happen promptly. It is generous because the machine may be busy.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads a message head up to its empty line. Returns `None` if the connection closes first.
pub async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    Some(String::from_utf8_lossy(&head).into_owned())
}

/// Reads until the connection closes or fails.
pub async fn read_to_end(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    let reading = tokio::time::timeout(TEST_TIMEOUT, stream.read_to_end(&mut bytes));
    let _ = reading.await.expect("the connection ends");
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Runs `serve` for each connection.
pub async fn backend<F: Future<Output = ()> + Send + 'static>(
    serve: impl Fn(TcpStream) -> F + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            tokio::spawn(serve(stream));
        }
    });
    address
}

impl TestGateway {
    /// Starts a gateway with one endpoint, `/a`, whose other settings are in `endpoint`. `root` holds the top-level settings for
    /// the listener.
    pub fn with_limits(
        limits: ConnectionLimits,
        root: &Value,
        backend: SocketAddr,
        mut endpoint: Value,
    ) -> Self {
        let statistics = GatewayStatistics::new();
        let engine = Engine::new(statistics.clone());
        let listener = krakend_gateway::listen(([127, 0, 0, 1], 0).into()).unwrap();
        let port = PortSettings::load(root.as_object().unwrap()).unwrap();
        let gateway = Self {
            server: Server::start(listener, engine.clone(), port, limits).unwrap(),
            engine,
            statistics,
        };
        endpoint["endpoint"] = "/a".into();
        if endpoint["backend"].is_null() {
            endpoint["backend"] = json!([{"url_pattern": "/user"}]);
        }
        let host = format!("http://{backend}");
        let document = json!({"version": 3, "host": [host], "endpoints": [endpoint]});
        gateway.apply_document(&document.to_string());
        gateway
    }

    pub fn with_endpoint(backend: SocketAddr, endpoint: Value) -> Self {
        Self::with_limits(ConnectionLimits::DEFAULT, &json!({}), backend, endpoint)
    }

    /// Opens a connection to the gateway, and writes `request` to it.
    pub async fn write(&self, request: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.server.local_addr()).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    /// Sends a request without a body, and returns the raw response. Each line in `headers` must end with CRLF.
    pub async fn exchange(&self, method_and_path: &str, headers: &str) -> String {
        let head = format!("{method_and_path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n");
        read_to_end(&mut self.write(&format!("{head}{headers}\r\n")).await).await
    }
}

/// Parses the status code of a raw response.
pub fn status(response: &str) -> u16 {
    response
        .split(' ')
        .nth(1)
        .and_then(|it| it.parse().ok())
        .unwrap_or_else(|| panic!("no response: {response:?}"))
}

/// Reads about 200 kB a second. At this rate, draining a third of the sender's socket buffer takes longer than the tests'
/// timeouts.
pub async fn read_slowly(stream: &mut TcpStream, duration: Duration) {
    let socket = socket2::SockRef::from(&*stream);
    socket.set_recv_buffer_size(64 * 1024).unwrap();
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    for _ in 0..duration.as_millis() / 100 {
        ticks.tick().await;
        stream.read_exact(&mut vec![0; 20_000]).await.unwrap();
    }
}

/// A port that refuses connections for as long as its socket lives.
pub fn closed_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// Starts a host that sends `response` to each request and then closes the connection. Returns its address and its request
/// counter.
pub async fn scripted_host(response: String) -> (SocketAddr, Arc<AtomicUsize>) {
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = requests.clone();
    let address = backend(move |mut stream| {
        let (counter, response) = (counter.clone(), response.clone());
        async move {
            read_head(&mut stream).await;
            counter.fetch_add(1, Ordering::Relaxed);
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    (address.await, requests)
}
