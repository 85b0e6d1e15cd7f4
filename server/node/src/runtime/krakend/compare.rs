//! Mirrors KrakenD's requests to the embedded engine, and reports where the responses differ. Clients always get KrakenD's
//! response.

mod difference;

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt, Limited};
use krakend_gateway::{Engine, NO_ROUTE, Router};
use tokio::sync::{Semaphore, mpsc, oneshot};

use difference::{CapturedResponse, difference};

/// Responses with a larger body are not compared.
const MAX_BODY_BYTES: usize = 1 << 20;
/// How many requests are compared concurrently. Further requests are served without a comparison.
const MAX_CONCURRENT_COMPARISONS: usize = 16;

/// The result of comparing both engines' responses to one request.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct ComparisonResult {
    /// The endpoint's method and path pattern.
    pub endpoint: String,
    /// A description of the difference, or `None` if the responses are equal.
    pub difference: Option<String>,
}

/// A running comparison of the two engines. It lasts until the receiver of its results is dropped.
pub(crate) struct ShadowComparison {
    engine: Engine,
    /// The percentage of requests to compare.
    percent: u8,
    results: mpsc::Sender<ComparisonResult>,
    permits: Arc<Semaphore>,
}

/// Delivers KrakenD's response to the task that compares it.
pub(crate) struct KrakendResponseSender(oneshot::Sender<CapturedResponse>);

/// Copies KrakenD's response while it streams to the client.
pub(crate) struct ResponseCapture {
    response: CapturedResponse,
    body: Vec<u8>,
    sender: KrakendResponseSender,
}

impl KrakendResponseSender {
    pub(crate) fn start_capture(self, status: StatusCode, headers: &HeaderMap) -> ResponseCapture {
        let response = CapturedResponse {
            status,
            headers: headers.clone(),
            body: Bytes::new(),
        };
        ResponseCapture {
            response,
            body: Vec::new(),
            sender: self,
        }
    }
}

impl ResponseCapture {
    /// Appends a chunk of the body. Returns `None` once the body is too large to compare.
    pub(crate) fn append(mut self, bytes: &[u8]) -> Option<Self> {
        self.body.extend_from_slice(bytes);
        (self.body.len() <= MAX_BODY_BYTES).then_some(self)
    }

    pub(crate) fn finish(mut self) {
        self.response.body = self.body.into();
        // Sending fails only if the comparison task has already ended.
        let _ = self.sender.0.send(self.response);
    }
}

impl ShadowComparison {
    /// Creates a comparison that samples `percent` percent of the GET requests.
    pub(crate) fn new(
        engine: Engine,
        percent: u8,
        results: mpsc::Sender<ComparisonResult>,
    ) -> Self {
        Self {
            engine,
            percent,
            results,
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT_COMPARISONS)),
        }
    }

    /// Whether the receiver of the results was dropped.
    pub(crate) fn is_closed(&self) -> bool {
        self.results.is_closed()
    }

    /// Also sends the request to the embedded engine, if it is sampled. Only GET requests qualify, because they are safe to
    /// repeat.
    pub(crate) fn mirror(
        &self,
        parts: &Parts,
        peer: SocketAddr,
        routes: Option<&Router>,
    ) -> Option<KrakendResponseSender> {
        if parts.method != Method::GET || rand::random_range(0..100) >= self.percent {
            return None;
        }
        let permit = self.permits.clone().try_acquire_owned().ok()?;
        let pattern = routes.and_then(|it| it.endpoint_of("GET", parts.uri.path()));
        let endpoint = format!("GET {}", pattern.unwrap_or(NO_ROUTE));
        let (krakend, krakend_receiver) = oneshot::channel();
        let (engine, results, parts) = (self.engine.clone(), self.results.clone(), parts.clone());
        tokio::spawn(async move {
            let _permit = permit;
            let embedded = send_to_engine(&engine, &parts, peer).await;
            // Skip the comparison if the client disconnected or a response is too large.
            let (Some(embedded), Ok(krakend)) = (embedded, krakend_receiver.await) else {
                return;
            };
            let mut mismatch = difference(&krakend, [&embedded, &embedded]);
            if mismatch.is_some() {
                // Repeat the request, to rule out values that vary between any two responses.
                let Some(repeated) = send_to_engine(&engine, &parts, peer).await else {
                    return;
                };
                mismatch = difference(&krakend, [&embedded, &repeated]);
            }
            let result = ComparisonResult {
                endpoint,
                difference: mismatch,
            };
            let _ = results.send(result).await;
        });
        Some(KrakendResponseSender(krakend))
    }
}

async fn send_to_engine(
    engine: &Engine,
    parts: &Parts,
    peer: SocketAddr,
) -> Option<CapturedResponse> {
    let (head, body) = engine
        .handle_without_body(parts.clone(), peer)
        .await
        .into_parts();
    let body = Limited::new(body, MAX_BODY_BYTES).collect().await.ok()?;
    Some(CapturedResponse {
        status: head.status,
        headers: head.headers,
        body: body.to_bytes(),
    })
}
