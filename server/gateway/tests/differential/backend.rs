//! The mock backend behind both gateways. It records their requests, and sends both the same responses.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use http::Request;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpListener;

use crate::responses::{MockResponse, ResponseGenerator};
use crate::tokens;

/// A request as the backend received it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordedRequest {
    pub method: String,
    pub target: String,
    /// The headers, sorted and with lower-case names.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
    /// A summary of the backend's response, which is shown when a difference is reported.
    pub response: String,
}

/// One of the backend's two listeners. Each gateway has its own, so that their requests are recorded separately.
#[derive(Clone)]
pub struct BackendListener {
    pub address: SocketAddr,
    requests: Arc<Mutex<Vec<RecordedRequest>>>,
}

impl BackendListener {
    /// Returns the requests that were received since the last call.
    pub fn take(&self) -> Vec<RecordedRequest> {
        std::mem::take(&mut *self.requests.lock())
    }

    pub fn len(&self) -> usize {
        self.requests.lock().len()
    }
}

/// A mock backend with one listener for the engine (`ours`) and one for KrakenD (`theirs`).
pub struct RecordingBackend {
    pub ours: BackendListener,
    pub theirs: BackendListener,
    /// The current test round, which selects the response that a path gets.
    pub round: Arc<AtomicU64>,
}

/// Produces the backend's response from a request and the number of the test round.
type ResponderFn = dyn Fn(&RecordedRequest, u64) -> MockResponse + Send + Sync;

impl RecordingBackend {
    /// Starts a backend that generates varied responses, whose bodies use `field_names`.
    pub async fn start(field_names: Vec<String>) -> RecordingBackend {
        let generator = ResponseGenerator { field_names };
        let responder = move |request: &RecordedRequest, round| match request
            .target
            .split('?')
            .next()
            .unwrap_or_default()
        {
            tokens::JWKS_PATH => MockResponse::json(tokens::jwks()),
            path => generator.generate(path, round),
        };
        RecordingBackend::with_responder(Arc::new(responder)).await
    }

    pub async fn with_responder(responder: Arc<ResponderFn>) -> RecordingBackend {
        let round = Arc::new(AtomicU64::new(0));
        RecordingBackend {
            ours: start_listener(round.clone(), responder.clone()).await,
            theirs: start_listener(round.clone(), responder).await,
            round,
        }
    }
}

async fn start_listener(round: Arc<AtomicU64>, responder: Arc<ResponderFn>) -> BackendListener {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let backend_listener = BackendListener {
        address: listener.local_addr().unwrap(),
        requests: Arc::default(),
    };
    let requests = backend_listener.requests.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (requests, round, responder) = (requests.clone(), round.clone(), responder.clone());
            let service = service_fn(move |request| {
                let (requests, responder) = (requests.clone(), responder.clone());
                let round = round.load(Ordering::SeqCst);
                async move {
                    let mut request = read_request(request).await;
                    let response = responder(&request, round);
                    request.response = response.to_string();
                    // Do not record JWKS requests: how long each gateway caches keys is not visible to clients.
                    if request.target != tokens::JWKS_PATH {
                        requests.lock().push(request);
                    }
                    tokio::time::sleep(response.delay).await;
                    Ok::<_, Infallible>(response.response())
                }
            });
            let connection = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service);
            tokio::spawn(connection);
        }
    });
    backend_listener
}

async fn read_request(request: Request<Incoming>) -> RecordedRequest {
    let (parts, body) = request.into_parts();
    let body = body.collect().await.map(|body| body.to_bytes());
    let text = |value: &[u8]| value.iter().map(|byte| char::from(*byte)).collect();
    let headers = parts.headers.iter();
    let mut headers: Vec<(String, String)> = headers
        .map(|(name, value)| (name.to_string(), text(value.as_bytes())))
        .collect();
    headers.sort();
    RecordedRequest {
        method: parts.method.to_string(),
        target: parts.uri.to_string(),
        headers,
        body: body.unwrap_or_default().to_vec(),
        response: String::new(),
    }
}
