//! Test fixtures: a mock backend and a gateway, each on a free port, and an HTTP client.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use krakend_gateway::{CheckStrictness, Engine, GatewayStatistics, Server, parse};
pub use krakend_test_tools::wait_until;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::Notify;

/// A request as the mock backend received it.
#[derive(Clone, Debug)]
pub struct RecordedRequest {
    pub method: String,
    pub uri: String,
    pub headers: http::HeaderMap,
    pub body: Bytes,
}

/// A mock backend that chooses its response by path, and records its requests.
pub struct MockBackend {
    pub address: SocketAddr,
    pub requests: Arc<Mutex<Vec<RecordedRequest>>>,
    /// Requests to `/held` block until this is notified.
    pub release: Arc<Notify>,
    stubs: Arc<Mutex<HashMap<String, StubResponse>>>,
}

/// The status, content type and body of a stubbed response.
type StubResponse = (u16, &'static str, String);

impl MockBackend {
    pub async fn start() -> MockBackend {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (requests, release) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Notify::new()));
        let stubs = Arc::new(Mutex::new(HashMap::<String, StubResponse>::new()));
        let backend = MockBackend {
            address,
            requests: requests.clone(),
            release: release.clone(),
            stubs: stubs.clone(),
        };
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (requests, release, stubs) = (requests.clone(), release.clone(), stubs.clone());
                let service = service_fn(move |request: Request<Incoming>| {
                    let stubs = stubs.lock().get(request.uri().path()).cloned();
                    respond(request, requests.clone(), release.clone(), stubs)
                });
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        backend
    }

    /// Sets the response for a path.
    pub fn stub(&self, path: &str, status: u16, content_type: &'static str, body: &str) {
        let stub = (status, content_type, body.to_owned());
        self.stubs.lock().insert(path.to_owned(), stub);
    }

    /// Builds a configuration with these endpoints, and this backend as the default host.
    pub fn document(&self, endpoints: &str) -> String {
        self.document_with_members(&format!("\"endpoints\": [{endpoints}]"))
    }

    /// Builds a configuration with these top-level JSON members, and this backend as the default host.
    pub fn document_with_members(&self, members: &str) -> String {
        format!(
            r#"{{"version": 3, "host": ["http://{}"], {members}}}"#,
            self.address
        )
    }

    pub fn last_request(&self) -> RecordedRequest {
        self.requests
            .lock()
            .last()
            .expect("the backend was asked")
            .clone()
    }

    pub fn request_count(&self) -> usize {
        self.requests.lock().len()
    }
}

async fn respond(
    request: Request<Incoming>,
    requests: Arc<Mutex<Vec<RecordedRequest>>>,
    release: Arc<Notify>,
    stub: Option<StubResponse>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (parts, body) = request.into_parts();
    let body = body
        .collect()
        .await
        .map(|b| b.to_bytes())
        .unwrap_or_default();
    let path = parts.uri.path().to_owned();
    requests.lock().push(RecordedRequest {
        method: parts.method.to_string(),
        uri: parts.uri.to_string(),
        headers: parts.headers,
        body: body.clone(),
    });
    if let Some((status, content_type, text)) = stub {
        let response = Response::builder().status(status);
        let response = response.header("content-type", content_type);
        return Ok(response.body(Full::from(text)).unwrap());
    }
    let (status, text) = match path.as_str() {
        "/user" => (200, r#"{"id": 7, "name": "Ada", "secret": "s"}"#.to_owned()),
        "/orders" => (201, r#"[{"id": 1}, {"id": 2}]"#.to_owned()),
        "/number" => (200, "42".to_owned()),
        "/text" => (200, "plain words".to_owned()),
        "/fails" => (503, r#"{"a": 1}"#.to_owned()),
        "/broken" => (200, "{\"a\": ".to_owned()),
        "/numbers" => (
            200,
            r#"{"big": 18446744073709551615, "f": 0.1, "one": 1.0, "t": "<a&b>"}"#.to_owned(),
        ),
        "/deep" => (
            200,
            r#"{"a": {"b": 1, "c": {"d": 2}}, "l": [{"x": 1}], "n": null}"#.to_owned(),
        ),
        "/null" => (200, "null".to_owned()),
        "/moved" => (302, String::new()),
        "/held" => {
            release.notified().await;
            (200, r#"{"held": true}"#.to_owned())
        }
        "/echo" => (418, String::from_utf8_lossy(&body).into_owned()),
        _ => (200, format!("{{\"path\": {path:?}}}")),
    };
    let mut response = Response::builder()
        .status(status)
        .header("content-type", "application/x-test")
        .header("x-backend", "yes");
    if path == "/cacheable" {
        response = response.header("cache-control", "max-age=3600");
    }
    if path == "/moved" {
        response = response.header("location", "/user");
    }
    Ok(response.body(Full::from(text)).unwrap())
}

/// A gateway with its statistics.
pub struct TestGateway {
    pub engine: Engine,
    pub server: Server,
    pub statistics: Arc<GatewayStatistics>,
}

impl TestGateway {
    /// Starts a gateway that serves these endpoints, with `backend` as the default host.
    pub fn start(backend: &MockBackend, endpoints: &str) -> TestGateway {
        let gateway = TestGateway::unconfigured();
        gateway.apply(backend, endpoints);
        gateway
    }

    pub fn unconfigured() -> TestGateway {
        let statistics = GatewayStatistics::new();
        let engine = Engine::new(statistics.clone());
        let server = Server::bind("127.0.0.1:0".parse().unwrap(), engine.clone()).unwrap();
        TestGateway {
            engine,
            server,
            statistics,
        }
    }

    pub fn apply(&self, backend: &MockBackend, endpoints: &str) {
        self.apply_document(&backend.document(endpoints));
    }

    /// Like [`TestGateway::apply`], with a service-level `extra_config`.
    pub fn apply_service(&self, backend: &MockBackend, extra: &str, endpoints: &str) {
        let members = format!("\"extra_config\": {{{extra}}}, \"endpoints\": [{endpoints}]");
        self.apply_members(backend, &members);
    }

    /// Like [`TestGateway::apply`], for a configuration with these top-level JSON members.
    pub fn apply_members(&self, backend: &MockBackend, members: &str) {
        self.apply_document(&backend.document_with_members(members));
    }

    pub fn apply_document(&self, document: &str) {
        let parsed = parse(document.as_bytes(), CheckStrictness::Strict);
        let (config, _) = parsed.unwrap_or_else(|report| panic!("{report}\n{document}"));
        self.engine.apply(Arc::new(config)).unwrap();
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.server.local_addr())
    }

    pub async fn get(&self, path: &str) -> TestResponse {
        send(&client(), Request::get(self.url(path))).await
    }
}

pub type TestClient = Client<HttpConnector, Full<Bytes>>;

pub fn client() -> TestClient {
    Client::builder(TokioExecutor::new()).build_http()
}

/// A response whose body has been read completely.
#[derive(Debug)]
pub struct TestResponse {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub body: Bytes,
}

impl TestResponse {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap()
    }
}

pub async fn send(client: &TestClient, request: http::request::Builder) -> TestResponse {
    send_body(client, request, "").await
}

pub async fn send_body(
    client: &TestClient,
    request: http::request::Builder,
    body: impl Into<Bytes>,
) -> TestResponse {
    let request = request.body(Full::new(body.into())).unwrap();
    let (parts, body) = client.request(request).await.unwrap().into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    TestResponse {
        status: parts.status.as_u16(),
        headers: parts.headers,
        body,
    }
}
