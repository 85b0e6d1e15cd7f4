//! The requests and responses that pass between the layers of an endpoint, and the two traits that a layer can implement.
//!
//! A [`Responder`] works on the client's HTTP request and response: it authorises, limits, or responds by itself. A [`Proxy`]
//! works on the request to the backends and on their decoded data. Each layer holds the next one, and decides whether to call it.
//! Requests are boxed, because each layer's future would otherwise copy them several times.

mod body;
pub mod encoding;
pub mod gzip;
pub mod headers;
pub mod merge;
pub mod offload;
pub mod payload_limit;
pub mod retryable_request;

pub use body::GatewayBody;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Method, Response, StatusCode, Uri};
use krakend_routing::PathParams;
use tokio::time::Instant;

use crate::access::Credentials;
use crate::base::json::LazyJson;
use crate::monitoring::samples::RequestTrace;
use crate::upstream::client::attempt::AttemptProgress;
use crate::upstream::client::{BackendCallError, ClientBody, HostAssignment};

pub fn find_param<'p>(params: &'p [(String, String)], name: &str) -> Option<&'p str> {
    let found = params.iter().find(|(param, _)| param == name);
    found.map(|(_, value)| value.as_str())
}

/// A client's HTTP request, together with the result of routing it.
#[derive(Debug)]
pub struct ClientRequest {
    pub parts: http::request::Parts,
    pub body: ClientBody,
    pub params: PathParams,
    pub destination: RouteDestination,
    /// The client's IP address, taken from the forwarding headers if those are trusted.
    pub client_ip: IpAddr,
    pub peer: SocketAddr,
    /// Set by the key and token checks.
    pub credentials: Credentials,
    /// For how long the request has waited for the fleet's rate limits.
    pub limiter_wait: Duration,
    /// `None` if the gateway keeps no samples.
    pub trace: Option<Arc<RequestTrace>>,
}

impl ClientRequest {
    /// Creates a request that has not been routed yet. Its client IP is the peer's until the forwarding headers are evaluated.
    pub fn new(parts: http::request::Parts, body: ClientBody, peer: SocketAddr) -> Box<Self> {
        Box::new(Self {
            parts,
            body,
            params: Vec::new(),
            destination: RouteDestination::NotFound,
            client_ip: peer.ip(),
            peer,
            credentials: Credentials::default(),
            limiter_wait: Duration::ZERO,
            trace: None,
        })
    }
}

/// The result of routing a request.
#[derive(Debug)]
pub enum RouteDestination {
    /// The route with this index matched: an endpoint, or a built-in route.
    Route(usize),
    /// The path has routes, but only for other methods.
    MethodNotAllowed,
    /// No route matched, or routing has not run yet.
    NotFound,
}

/// A layer that handles the client's HTTP request, in front of the endpoint's proxy pipeline.
pub trait Responder: Send + Sync {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>>;
}

/// The request that passes through the proxy layers to the backends.
#[derive(Debug)]
pub struct ProxyRequest {
    pub method: Method,
    /// The client's path, percent-decoded. Within a backend's own layers, it is the path of the backend request.
    pub path: String,
    pub params: PathParams,
    pub query: Vec<(String, String)>,
    pub headers: HeaderMap,
    pub body: ClientBody,
    /// The URL of the backend request, set once a host has been chosen.
    pub url: Option<Uri>,
    /// `None` if the backend has only one address, and no limit or failover.
    pub assignment: Option<HostAssignment>,
    /// The time at which the request times out.
    pub deadline: Instant,
    /// Tracks how far the backend call has got. Set only if another host may be tried, or behind a circuit breaker.
    pub progress: Option<AttemptProgress>,
    /// The trace of the client's request, which collects failed and slow calls.
    pub trace: Option<Arc<RequestTrace>>,
}

impl ProxyRequest {
    pub fn param(&self, name: &str) -> Option<&str> {
        find_param(&self.params, name)
    }

    /// Clones the request. A body that has not been buffered yet stays with the original: see [`ClientBody::read`].
    pub fn copy(&self) -> Box<Self> {
        Box::new(ProxyRequest {
            method: self.method.clone(),
            path: self.path.clone(),
            params: self.params.clone(),
            query: self.query.clone(),
            headers: self.headers.clone(),
            body: self.body.copy(),
            url: self.url.clone(),
            assignment: self.assignment.clone(),
            deadline: self.deadline,
            progress: self.progress.clone(),
            trace: self.trace.clone(),
        })
    }
}

/// The response of one or more backends, as it passes back through the proxy layers.
#[derive(Debug)]
pub struct ProxyResponse {
    /// The decoded response data: an object, or `null`.
    pub data: LazyJson,
    pub is_complete: bool,
    /// The backend's status, if its response is passed through (`no-op`).
    pub status: StatusCode,
    /// These headers are sent to the client if there is data, or if the response is passed through.
    pub headers: HeaderMap,
    /// The backend's body, if its response is passed through (`no-op`).
    pub body: Option<GatewayBody>,
    /// The original bytes of a `string` response that is not valid UTF-8, for endpoints with `string` output.
    pub raw_text: Option<Bytes>,
    /// The errors that occurred without preventing this response, such as those of some of the merged backends.
    pub errors: Vec<BackendCallError>,
    /// The status of a failed backend whose error became the data, by `return_error_details`.
    pub detailed_status: Option<StatusCode>,
    /// Whether every backend has failed, and the data is only the endpoint's `static`. That needs no filter.
    pub is_fallback: bool,
}

impl ProxyResponse {
    /// Creates a complete response with this data and status 200.
    pub fn from_data(data: LazyJson) -> Self {
        ProxyResponse {
            data,
            is_complete: true,
            status: StatusCode::OK,
            headers: HeaderMap::new(),
            body: None,
            raw_text: None,
            detailed_status: None,
            is_fallback: false,
            errors: Vec::new(),
        }
    }
}

/// A layer of the proxy pipeline between an endpoint and its backends.
pub trait Proxy: Send + Sync {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>>;
}

/// The inner layer that a [`Proxy`] calls.
pub type NextProxy = Arc<dyn Proxy>;
/// The inner layer that a [`Responder`] calls.
pub type NextResponder = Arc<dyn Responder>;
