//! Asks the embedded engine what KrakenD was asked, and tells where their answers differ. Clients get KrakenD's.

mod difference;

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::{BodyExt, Limited};
use krakend_gateway::{Engine, NO_ROUTE, RouteTable};
use tokio::sync::{Semaphore, mpsc, oneshot};

use difference::{CapturedResponse, difference};

/// Larger answers are not compared.
const MAX_BODY_BYTES: usize = 1 << 20;
/// Requests that are compared at a time; others pass by.
const MAX_CONCURRENT_COMPARISONS: usize = 16;

/// One request that both have answered.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct ComparisonResult {
    /// Method and pattern.
    pub endpoint: String,
    /// What differs, in words; `None` for equal answers.
    pub difference: Option<String>,
}

/// Goes on until the receiver of what it finds is gone.
pub(crate) struct ShadowComparison {
    engine: Engine,
    /// Of a hundred requests.
    percent: u8,
    results: mpsc::Sender<ComparisonResult>,
    permits: Arc<Semaphore>,
}

/// Where KrakenD's answer to a compared request goes.
pub(crate) struct KrakendResponseSender(oneshot::Sender<CapturedResponse>);

/// KrakenD's answer while it is on its way to the client.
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
    /// Nothing once it is larger than what is compared.
    pub(crate) fn append(mut self, bytes: &[u8]) -> Option<Self> {
        self.body.extend_from_slice(bytes);
        (self.body.len() <= MAX_BODY_BYTES).then_some(self)
    }

    pub(crate) fn finish(mut self) {
        self.response.body = self.body.into();
        // Nobody compares any more.
        let _ = self.sender.0.send(self.response);
    }
}

impl ShadowComparison {
    /// `share` is of a hundred requests.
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

    /// Whether nobody wants to know any more.
    pub(crate) fn is_closed(&self) -> bool {
        self.results.is_closed()
    }

    /// Asks the engine as well, if this request is to be compared: a GET, whose repetition changes nothing.
    pub(crate) fn mirror(
        &self,
        parts: &Parts,
        peer: SocketAddr,
        routes: Option<&RouteTable>,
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
            // The client went away, or the answer is too large.
            let (Some(embedded), Ok(krakend)) = (embedded, krakend_receiver.await) else {
                return;
            };
            let mut mismatch = difference(&krakend, [&embedded, &embedded]);
            if mismatch.is_some() {
                // It may be what changes by itself.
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
