//! The HTTP client for backends. Like Go's client, it follows redirects and retries a request that was sent on a stale
//! connection.

mod backend_body;
mod cached;
mod connect;
mod connection;
mod credentials;
mod failure;
mod instrumented;
mod outgoing;
mod pins;
mod pool;
mod redirect;
mod tcp;
mod tls;

#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{self, Entry, HeaderMap, HeaderValue};
use http::{Method, Request, Response, StatusCode, Uri};
use krakend_connect::ForwardProxies;
use tokio::sync::oneshot;

pub use backend_body::{BackendBody, BodyObserver, is_gzip};
pub use cached::ServedByCache;
pub use connection::ResponseBody;
pub use credentials::without_credentials;
pub use pool::{ConnectionPool, HttpExchangeError, RequestBody};
pub use redirect::RequestHop;

use self::connect::BackendConnector;
use self::outgoing::OutgoingBody;
use self::redirect::MAX_REQUESTS;
use crate::config::TransportConfig;
use crate::content_coding;
use crate::dns::Destination;
use crate::exchange::{ClientBody, RejectionError};
use crate::layers::HttpClientTelemetry;
use crate::layers::qos::http_cache::BackendCache;
use crate::memory_budget::{ExceededLimit, MemoryBudgetError};
use crate::server::RequestBodyError;
use crate::tls::FileChangeStamps;

const GZIP: HeaderValue = HeaderValue::from_static("gzip");
/// Go's default `User-Agent`. It is sent if the request has none, for example because a backend's `input_headers` removed it.
const GO_USER_AGENT: HeaderValue = HeaderValue::from_static("Go-http-client/1.1");
const CLOSE: HeaderValue = HeaderValue::from_static("close");

/// The reason why a backend call produced no usable response.
#[derive(Debug, thiserror::Error)]
pub enum BackendCallError {
    #[error("the backend's address is not a URL: {0}")]
    Address(#[from] http::uri::InvalidUri),
    #[error("the backend request failed: {}", format_with_causes(.0))]
    Exchange(#[from] HttpExchangeError),
    /// The first host has responded, so the request may have had its effect.
    #[error("the backend request failed after a redirect: {}", format_with_causes(.0))]
    AfterRedirect(HttpExchangeError),
    #[error("the backend switched protocols without a valid WebSocket handshake")]
    BadHandshake,
    #[error("the request body is too large to process: {0}")]
    BodyTooLarge(ExceededLimit),
    #[error("{0}")]
    RequestBody(RequestBodyError),
    #[error("the backend's response is too large to process: {0}; no-op endpoints have no limit")]
    ResponseTooLarge(ExceededLimit),
    #[error("the response is nested more than {0} levels deep, which only JSON output allows")]
    ResponseTooDeep(usize),
    #[error("{}", MemoryBudgetError::Exhausted)]
    Overloaded,
    /// The backend's status is neither 200 nor 201. The message matches KrakenD's, because clients may read it.
    #[error("invalid status code {} {target}", .status.as_u16())]
    Status {
        status: StatusCode,
        /// The method, URL pattern and URL of the backend request.
        target: String,
    },
    #[error("the backend's response could not be read: {0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
    #[error("the backend's response could not be decoded: {0}")]
    Decode(String),
    /// The errors of several backends that all failed.
    #[error("{}", join_errors(.0))]
    Multiple(Vec<BackendCallError>),
    #[error("a parameter contains a control character, which URLs do not allow")]
    ControlCharacter,
    #[error("a parameter would escape the path of the backend's url_pattern")]
    PathTraversal,
    #[error("no host was chosen for the backend")]
    NoAddress,
    #[error("{0}")]
    Rejected(Box<RejectionError>),
    #[error("the backend did not answer in time")]
    Timeout,
    #[error("the backend redirected {MAX_REQUESTS} times")]
    TooManyRedirects,
    #[error("the backend redirected to {0:?}, which is not a valid address")]
    BadRedirect(String),
}

/// Like [`error_message`], with a backend's error response in full.
pub fn client_message(error: &BackendCallError) -> String {
    match error {
        BackendCallError::Rejected(rejection) => rejection.message.to_string(),
        BackendCallError::Multiple(errors) => {
            let messages: Vec<_> = errors.iter().map(client_message).collect();
            messages.join("\n")
        }
        other => error_message(other),
    }
}

/// Formats an error with the wording that users know from KrakenD.
pub fn error_message(error: &BackendCallError) -> String {
    match error {
        BackendCallError::Timeout => "context deadline exceeded".to_owned(),
        BackendCallError::Multiple(errors) => errors
            .iter()
            .map(error_message)
            .collect::<Vec<_>>()
            .join("\n"),
        other => other.to_string(),
    }
}

impl BackendCallError {
    pub fn from_request_budget(error: MemoryBudgetError) -> Self {
        match error {
            MemoryBudgetError::TooLarge(limit) => Self::BodyTooLarge(limit),
            MemoryBudgetError::Exhausted => Self::Overloaded,
        }
    }

    pub fn from_response_budget(error: MemoryBudgetError) -> Self {
        match error {
            MemoryBudgetError::TooLarge(limit) => Self::ResponseTooLarge(limit),
            MemoryBudgetError::Exhausted => Self::Overloaded,
        }
    }

    /// Whether the error comes from a limit of the gateway rather than from the backend. It fails the whole request, because a
    /// partial response would skip the endpoint's filters.
    pub fn is_gateway_limit(&self) -> bool {
        match self {
            Self::Overloaded
            | Self::ResponseTooLarge(_)
            | Self::BodyTooLarge(_)
            | Self::Address(_)
            | Self::PathTraversal => true,
            Self::Rejected(rejection) => rejection.is_gateway_limit,
            _ => false,
        }
    }

    /// The status for a rejection by the gateway's own limits or for a bad request body, which says nothing about any backend.
    pub fn limit_status(&self) -> Option<StatusCode> {
        match self {
            Self::BodyTooLarge(_) => Some(StatusCode::PAYLOAD_TOO_LARGE),
            Self::RequestBody(error) => Some(error.status()),
            Self::Overloaded => Some(StatusCode::SERVICE_UNAVAILABLE),
            Self::Rejected(rejection) if rejection.is_gateway_limit => Some(rejection.status),
            Self::Multiple(errors) => errors.iter().find_map(Self::limit_status),
            _ => None,
        }
    }
}

fn join_errors(errors: &[BackendCallError]) -> String {
    let messages: Vec<_> = errors.iter().map(BackendCallError::to_string).collect();
    messages.join("\n")
}

/// Formats an error with its chain of causes, because only the causes show what to fix.
fn format_with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

/// The client for the backends of a configuration. Clones share its connections.
#[derive(Clone)]
pub struct HttpClient {
    state: Arc<HttpClientState>,
    /// The response cache, if the backend has `qos/http-cache`.
    cache: Option<BackendCache>,
    /// Records each request, if telemetry is enabled for the backend.
    telemetry: Option<Arc<HttpClientTelemetry>>,
    /// Whether the request body is sent again after a redirect. If so, the caller has buffered it.
    pub resends_body_on_redirect: bool,
    pub follows_redirects: bool,
}

struct HttpClientState {
    pool: ConnectionPool<OutgoingBody>,
    transport: TransportConfig,
    tls_file_stamps: FileChangeStamps,
    proxies: Arc<ForwardProxies>,
}

impl HttpClientState {
    fn new(
        transport: &TransportConfig,
        tls_file_stamps: FileChangeStamps,
        proxies: Arc<ForwardProxies>,
    ) -> Self {
        let connector = BackendConnector::new(transport, proxies.clone());
        let pool = ConnectionPool::new(transport, connector);
        HttpClientState {
            pool,
            transport: transport.clone(),
            tls_file_stamps,
            proxies,
        }
    }
}

impl HttpClient {
    /// Creates a client with these settings. Reuses the connections of `previous` if neither the settings nor the TLS files that
    /// they name have changed.
    pub fn new(transport: &TransportConfig, previous: Option<&Self>) -> Self {
        let tls_file_stamps = tls_file_stamps(transport);
        let is_same = |it: &&Arc<HttpClientState>| {
            it.transport == *transport && it.tls_file_stamps == tls_file_stamps
        };
        let state = match previous.map(|it| &it.state).filter(is_same) {
            Some(same) => same.clone(),
            None => Arc::new(HttpClientState::new(
                transport,
                tls_file_stamps,
                ForwardProxies::from_environment(),
            )),
        };
        HttpClient {
            state,
            cache: None,
            telemetry: None,
            resends_body_on_redirect: false,
            follows_redirects: true,
        }
    }

    pub fn close_idle_connections(&self) {
        self.state.pool.close_idle();
    }

    /// The addresses behind a URL. `None` if its host is an address, or a proxy resolves it.
    pub fn destination(&self, uri: &Uri) -> Option<Arc<Destination>> {
        self.state.pool.connector.destination(uri)
    }

    pub fn dns_max_age(&self) -> Duration {
        self.state.transport.dns_max_age
    }

    /// Identifies the versions of the `client_tls` files that this client uses.
    pub fn tls_files(&self) -> &FileChangeStamps {
        &self.state.tls_file_stamps
    }

    /// Returns a clone of this client that uses `cache`, for a backend with `qos/http-cache`.
    pub fn with_cache(&self, cache: Option<BackendCache>) -> Self {
        HttpClient {
            cache,
            ..self.clone()
        }
    }

    async fn dispatch(
        &self,
        hop: &mut RequestHop,
        body: ClientBody,
    ) -> Result<Response<BackendBody>, BackendCallError> {
        match (&self.telemetry, &self.cache) {
            (Some(telemetry), _) => Box::pin(self.send_instrumented(telemetry, hop, body)).await,
            (None, Some(cache)) => Box::pin(self.send_cached(cache, hop, body)).await,
            (None, None) => self.send(hop, body).await,
        }
    }

    async fn send(
        &self,
        hop: &RequestHop,
        mut body: ClientBody,
    ) -> Result<Response<BackendBody>, BackendCallError> {
        let is_repeatable = body.is_none() && hop.method.is_safe();
        let requests_gzip = self.requests_gzip(hop);
        let response = loop {
            let body = std::mem::replace(&mut body, ClientBody::Empty);
            let request = self.request(hop, body, requests_gzip);
            let address = hop.preferred_address;
            let result = match self.state.transport.response_header_timeout {
                None => self.state.pool.request_at(request, address).await,
                Some(timeout) => {
                    Box::pin(self.send_with_header_timeout(timeout, request, address)).await?
                }
            };
            // Retry if the backend closed a pooled connection while the request was in transit. The loop ends, because each
            // attempt uses up one pooled connection.
            if !(is_repeatable && matches!(result, Err(HttpExchangeError::Stale(_)))) {
                break result?;
            }
        };
        let (mut parts, body) = response.into_parts();
        let has_body = || !hyper::body::Body::is_end_stream(&body);
        if !requests_gzip || !is_gzip(&parts.headers) || !has_body() {
            return Ok(Response::from_parts(parts, BackendBody::Plain(body)));
        }
        content_coding::mark_decompressed(&mut parts.headers);
        Ok(Response::from_parts(parts, BackendBody::from_gzip(body)))
    }

    /// Sends a request, and fails unless the response head arrives within `timeout` after the request has been sent completely.
    async fn send_with_header_timeout(
        &self,
        timeout: Duration,
        mut request: Request<OutgoingBody>,
        preferred_address: Option<IpAddr>,
    ) -> Result<Result<Response<ResponseBody<OutgoingBody>>, HttpExchangeError>, BackendCallError>
    {
        let (sent, was_sent) = oneshot::channel();
        request.body_mut().sent = Some(sent);
        let timed_out = async {
            let _ = was_sent.await;
            tokio::time::sleep(timeout).await;
        };
        tokio::select! {
            response = self.state.pool.request_at(request, preferred_address) => Ok(response),
            () = timed_out => Err(BackendCallError::Timeout),
        }
    }

    /// Whether to add `Accept-Encoding: gzip`. Like Go's transport, the client does so only if the request names no encoding
    /// itself.
    fn requests_gzip(&self, hop: &RequestHop) -> bool {
        let accept_encoding = hop.headers.get(header::ACCEPT_ENCODING);
        !self.state.transport.disable_compression
            && accept_encoding.is_none_or(HeaderValue::is_empty)
            && !hop.headers.contains_key(header::RANGE)
            && hop.method != Method::HEAD
    }

    fn request(
        &self,
        hop: &RequestHop,
        body: ClientBody,
        requests_gzip: bool,
    ) -> Request<OutgoingBody> {
        let mut headers = hop.headers.clone();
        if let Some(credentials) = credentials::basic_authorization(&hop.uri) {
            headers.entry(header::AUTHORIZATION).or_insert(credentials);
        }
        match headers.entry(header::USER_AGENT) {
            Entry::Vacant(missing) => drop(missing.insert(GO_USER_AGENT)),
            // Go sends only the first `User-Agent` value.
            Entry::Occupied(mut values) if values.iter().nth(1).is_some() => {
                let first = values.get().clone();
                values.insert(first);
            }
            Entry::Occupied(_) => {}
        }
        if body.is_none() && matches!(hop.method, Method::POST | Method::PUT | Method::PATCH) {
            headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        if requests_gzip {
            headers.insert(header::ACCEPT_ENCODING, GZIP);
        }
        if self.state.transport.disable_keep_alives && !headers.contains_key(header::UPGRADE) {
            headers.insert(header::CONNECTION, CLOSE);
        }
        if let Some(authorization) = self.state.proxies.authorization(&hop.uri) {
            headers.insert(header::PROXY_AUTHORIZATION, authorization.clone());
        }
        let mut request = Request::new(OutgoingBody { body, sent: None });
        *request.method_mut() = hop.method.clone();
        *request.uri_mut() = hop.uri.clone();
        *request.headers_mut() = headers;
        request
    }
}

/// Sends a request and follows redirects. The response is returned as the backend sent it, but is decompressed if the gateway
/// itself requested gzip.
///
/// A `Host` header replaces the host of `uri` in the request.
pub fn exchange(
    client: &HttpClient,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: ClientBody,
) -> impl Future<Output = Result<Response<BackendBody>, BackendCallError>> {
    exchange_hop(client, RequestHop::new(method, uri, headers), body)
}

/// Like [`exchange`], for a request that may prefer one of its host's addresses.
pub async fn exchange_hop(
    client: &HttpClient,
    mut hop: RequestHop,
    body: ClientBody,
) -> Result<Response<BackendBody>, BackendCallError> {
    let body_copy = if client.resends_body_on_redirect {
        body.copy()
    } else {
        ClientBody::Empty
    };
    let is_body_consumed = !body.is_none() && body_copy.is_none();
    let response = client.dispatch(&mut hop, body).await?;
    match redirect::location(response.status(), response.headers(), is_body_consumed) {
        Some(_) if client.follows_redirects => {
            let followed = Box::pin(follow_redirects(
                client,
                hop,
                response,
                is_body_consumed,
                body_copy,
            ))
            .await;
            followed.map_err(|error| match error {
                BackendCallError::Exchange(error) => BackendCallError::AfterRedirect(error),
                other => other,
            })
        }
        _ => Ok(response),
    }
}

async fn follow_redirects(
    client: &HttpClient,
    mut hop: RequestHop,
    mut response: Response<BackendBody>,
    is_body_consumed: bool,
    mut body: ClientBody,
) -> Result<Response<BackendBody>, BackendCallError> {
    let original_uri = hop.uri.clone();
    for _ in 1..MAX_REQUESTS {
        let status = response.status();
        let Some(location) = redirect::location(status, response.headers(), is_body_consumed)
        else {
            return Ok(response);
        };
        hop = hop.follow(status, location, &original_uri)?;
        if !redirect::keeps_body(status) {
            body = ClientBody::Empty;
        }
        response = client.dispatch(&mut hop, body.copy()).await?;
    }
    match redirect::location(response.status(), response.headers(), is_body_consumed) {
        Some(_) => Err(BackendCallError::TooManyRedirects),
        None => Ok(response),
    }
}

fn tls_file_stamps(transport: &TransportConfig) -> FileChangeStamps {
    let tls = transport.tls.iter();
    FileChangeStamps::read(tls.flat_map(|tls| {
        let client_cert_files = tls.certificates.iter().flat_map(|(a, b)| [a, b]);
        tls.ca_certs.iter().chain(client_cert_files)
    }))
}
