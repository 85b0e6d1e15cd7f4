//! What travels between the layers of an endpoint, and the two shapes that a layer can have.
//!
//! A [`Responder`] sees the client's request and its answer as HTTP: it lets in, limits, or answers by itself. A [`Proxy`] sees
//! what goes to the backends and their data. Either holds the next one and calls it, or does not.
//! Requests are boxed, because each layer's future would otherwise copy them several times.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Method, Response, StatusCode, Uri};
use tokio::time::Instant;

use super::body::{ClientBody, GatewayBody};
use super::client::BackendCallError;
use super::failover::AttemptProgress;
use crate::json::LazyJson;

/// Path parameters by name, and whatever layers add to them, such as `JWT.sub`.
pub type PathParams = Vec<(String, String)>;

/// A client's request.
#[derive(Debug)]
pub struct ClientRequest {
    pub parts: http::request::Parts,
    pub body: ClientBody,
    pub params: PathParams,
    pub destination: RouteDestination,
    /// The client's address, by its headers where those are trusted.
    pub client_ip: IpAddr,
}

impl ClientRequest {
    /// Before its client's address is taken from its headers, and before routing.
    pub fn new(parts: http::request::Parts, body: ClientBody, peer: SocketAddr) -> Box<Self> {
        Box::new(Self {
            parts,
            body,
            params: Vec::new(),
            destination: RouteDestination::NotFound,
            client_ip: peer.ip(),
        })
    }
}

/// Where a request goes, as the router found.
#[derive(Debug)]
pub enum RouteDestination {
    /// To the route with this index: an endpoint, or something that the router answers by itself.
    Route(usize),
    /// Nowhere: its path has other methods only.
    MethodNotAllowed,
    /// Nowhere. Also as long as nobody has looked.
    NotFound,
}

/// A step between a client and the pipe to its backends.
pub trait Responder: Send + Sync {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>>;
}

/// What goes towards the backends.
#[derive(Debug)]
pub struct ProxyRequest {
    pub method: Method,
    /// As the client sent it, without its encoding; for a backend's own layers the path that it is asked.
    pub path: String,
    pub params: PathParams,
    pub query: Vec<(String, String)>,
    pub headers: HeaderMap,
    pub body: ClientBody,
    /// The address to ask, once a backend's host is chosen.
    pub url: Option<Uri>,
    /// When nobody waits for the answer any more.
    pub deadline: Instant,
    /// Set for an attempt of a backend with failover, and for an upload behind a circuit breaker.
    pub progress: Option<AttemptProgress>,
}

impl ProxyRequest {
    pub fn param(&self, name: &str) -> Option<&str> {
        let found = self.params.iter().find(|(param, _)| param == name);
        found.map(|(_, value)| value.as_str())
    }

    /// One more of the same. A body that was not read yet stays with this one: see [`ClientBody::read`].
    pub fn copy(&self) -> Box<Self> {
        Box::new(ProxyRequest {
            method: self.method.clone(),
            path: self.path.clone(),
            params: self.params.clone(),
            query: self.query.clone(),
            headers: self.headers.clone(),
            body: self.body.copy(),
            url: self.url.clone(),
            deadline: self.deadline,
            progress: self.progress.clone(),
        })
    }
}

/// What the backends gave.
#[derive(Debug)]
pub struct ProxyResponse {
    /// An object, or `null`.
    pub data: LazyJson,
    pub is_complete: bool,
    /// Of a backend's answer that is passed through.
    pub status: StatusCode,
    /// Sent to the client where there is data, or the answer is passed through.
    pub headers: HeaderMap,
    /// A backend's answer that is passed through.
    pub body: Option<GatewayBody>,
    /// A backend's text that is no UTF-8, for clients who get it as text.
    pub raw_text: Option<Bytes>,
    /// What went wrong on the way to an answer that is there all the same.
    pub errors: Vec<BackendCallError>,
}

impl ProxyResponse {
    /// A whole one with this data.
    pub fn from_data(data: LazyJson) -> Self {
        ProxyResponse {
            data,
            is_complete: true,
            status: StatusCode::OK,
            headers: HeaderMap::new(),
            body: None,
            raw_text: None,
            errors: Vec::new(),
        }
    }
}

/// A step on the way to the backends.
pub trait Proxy: Send + Sync {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>>;
}

/// An answer that a layer gives instead of the backends.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct RejectionError {
    pub status: StatusCode,
    /// For the client where the router returns errors (`return_error_msg`), else for the log.
    pub message: Cow<'static, str>,
    /// Of the message, where it is no plain text.
    pub content_type: Option<http::HeaderValue>,
    pub headers: HeaderMap,
    /// A condition in the configuration has skipped the backend, so there is no call to count.
    pub is_skip: bool,
}

impl RejectionError {
    pub fn new(status: StatusCode, message: impl Into<Cow<'static, str>>) -> Self {
        RejectionError {
            status,
            message: message.into(),
            content_type: None,
            headers: HeaderMap::new(),
            is_skip: false,
        }
    }
}

/// The next layer.
pub type NextProxy = Arc<dyn Proxy>;
/// The next layer.
pub type NextResponder = Arc<dyn Responder>;
