//! Calling a backend: one HTTP exchange as Go's client has it, with redirects and the retry of a stale connection.

mod answer;
mod cached;
mod connect;
mod credentials;
mod line;
mod observed;
mod outgoing;
mod pins;
mod pool;
mod proxies;
mod redirect;
mod resolve;
mod tls;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use http::header::{self, Entry, HeaderMap, HeaderValue};
use http::{Method, Request, Response, StatusCode, Uri};
use tokio::sync::oneshot;

pub use answer::{AnswerBody, Listener, is_packed};
pub use cached::ServedByCache;
pub use credentials::without_credentials;
pub use line::Answering;
pub use pool::{ExchangeError, Pool, Sent};

use self::connect::Connector;
use self::outgoing::Outgoing;
use self::proxies::Proxies;
use self::redirect::{Hop, MAX_REQUESTS};
use super::body::ClientBody;
use super::exchange::Refusal;
use crate::config::Transport;
use crate::content_coding;
use crate::layers::Exchanges;
use crate::layers::qos_http_cache::BackendCache;
use crate::memory_budget::{BudgetError, ExceededLimit};
use crate::server::RequestBodyError;
use crate::tls::Stamps;

const GZIP: HeaderValue = HeaderValue::from_static("gzip");
/// What Go calls itself where nobody else has a name, such as behind a backend's `input_headers`.
const GO: HeaderValue = HeaderValue::from_static("Go-http-client/1.1");
const CLOSE: HeaderValue = HeaderValue::from_static("close");

/// Why a call gave no usable answer.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("the backend's address is not a URL: {0}")]
    Address(#[from] http::uri::InvalidUri),
    #[error("the backend request failed: {}", whole(.0))]
    Exchange(#[from] ExchangeError),
    /// The first host has responded, so the request may have had its effect.
    #[error("the backend request failed after a redirect: {}", whole(.0))]
    AfterRedirect(ExchangeError),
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
    #[error("{}", BudgetError::Exhausted)]
    Overloaded,
    /// Neither 200 nor 201. In KrakenD's words: clients may read them.
    #[error("invalid status code {} {asked}", .status.as_u16())]
    Status {
        status: StatusCode,
        /// Method, pattern and address.
        asked: String,
    },
    #[error("the backend's answer could not be read: {0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
    #[error("the backend's answer could not be decoded: {0}")]
    Decode(String),
    /// Of several backends that all failed.
    #[error("{}", lines(.0))]
    Several(Vec<CallError>),
    #[error("a parameter contains a control character, which URLs do not allow")]
    ControlCharacter,
    #[error("a parameter would escape the path of the backend's url_pattern")]
    StepUp,
    #[error("no host was chosen for the backend")]
    NoAddress,
    #[error("{0}")]
    Refused(Box<Refusal>),
    #[error("the backend did not answer in time")]
    Timeout,
    #[error("the backend redirected {MAX_REQUESTS} times")]
    TooManyRedirects,
    #[error("the backend redirected to {0:?}, which is not a valid address")]
    BadRedirect(String),
}

impl CallError {
    pub fn from_request_budget(error: BudgetError) -> Self {
        match error {
            BudgetError::TooLarge(limit) => Self::BodyTooLarge(limit),
            BudgetError::Exhausted => Self::Overloaded,
        }
    }

    pub fn from_response_budget(error: BudgetError) -> Self {
        match error {
            BudgetError::TooLarge(limit) => Self::ResponseTooLarge(limit),
            BudgetError::Exhausted => Self::Overloaded,
        }
    }

    /// The status for a rejection by the gateway's own limits or for a bad request body, which says nothing about any backend.
    pub fn limit_status(&self) -> Option<StatusCode> {
        match self {
            Self::BodyTooLarge(_) => Some(StatusCode::PAYLOAD_TOO_LARGE),
            Self::RequestBody(error) => Some(error.status()),
            Self::Overloaded => Some(StatusCode::SERVICE_UNAVAILABLE),
            Self::Several(errors) => errors.iter().find_map(Self::limit_status),
            _ => None,
        }
    }
}

fn lines(errors: &[CallError]) -> String {
    let lines: Vec<_> = errors.iter().map(CallError::to_string).collect();
    lines.join("\n")
}

/// An error with what led to it, which alone says what to do.
fn whole(error: &dyn std::error::Error) -> String {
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
    shared: Arc<Shared>,
    /// Of a backend that wants one.
    cache: Option<BackendCache>,
    /// Of a backend that telemetry is told of.
    exchanges: Option<Arc<Exchanges>>,
    /// Whether a redirect may get the body as well, which has been read then.
    pub sends_again: bool,
    pub follows_redirects: bool,
}

struct Shared {
    pool: Pool<Outgoing>,
    transport: Transport,
    files: Stamps,
    proxies: Arc<Proxies>,
}

impl Shared {
    fn new(transport: &Transport, files: Stamps, proxies: Arc<Proxies>) -> Self {
        let connector = Connector::new(transport, proxies.clone());
        let pool = Pool::new(transport, connector);
        Shared {
            pool,
            transport: transport.clone(),
            files,
            proxies,
        }
    }
}

impl HttpClient {
    /// One with these settings: `previous` with its connections, where nothing has changed, nor any file that is named.
    pub fn new(transport: &Transport, previous: Option<&Self>) -> Self {
        let files = files(transport);
        let is_same = |it: &&Arc<Shared>| it.transport == *transport && it.files == files;
        let shared = match previous.map(|it| &it.shared).filter(is_same) {
            Some(same) => same.clone(),
            None => Arc::new(Shared::new(transport, files, Proxies::of_environment())),
        };
        HttpClient {
            shared,
            cache: None,
            exchanges: None,
            sends_again: false,
            follows_redirects: true,
        }
    }

    pub fn close_idle_connections(&self) {
        self.shared.pool.close_idle();
    }

    /// Identifies the versions of the `client_tls` files that this client uses.
    pub fn tls_files(&self) -> &Stamps {
        &self.shared.files
    }

    /// The same for a backend with `qos/http-cache`.
    pub fn with_cache(&self, cache: Option<BackendCache>) -> Self {
        HttpClient {
            cache,
            ..self.clone()
        }
    }

    async fn ask(
        &self,
        hop: &mut Hop,
        body: ClientBody,
    ) -> Result<Response<AnswerBody>, CallError> {
        match (&self.exchanges, &self.cache) {
            (Some(exchanges), _) => Box::pin(self.ask_and_tell(exchanges, hop, body)).await,
            (None, Some(cache)) => Box::pin(self.send_cached(cache, hop, body)).await,
            (None, None) => self.send(hop, body).await,
        }
    }

    async fn send(
        &self,
        hop: &Hop,
        mut body: ClientBody,
    ) -> Result<Response<AnswerBody>, CallError> {
        let is_repeatable = body.is_none() && hop.method.is_safe();
        let asks_for_gzip = self.asks_for_gzip(hop);
        let response = loop {
            let body = std::mem::replace(&mut body, ClientBody::Empty);
            let request = self.request(hop, body, asks_for_gzip);
            let sent = match self.shared.transport.response_header_timeout {
                None => self.shared.pool.request(request).await,
                Some(limit) => Box::pin(self.send_within(limit, request)).await?,
            };
            // The backend closed a pooled connection while the request was on its way. Each attempt uses up one of them.
            if !(is_repeatable && matches!(sent, Err(ExchangeError::Stale(_)))) {
                break sent?;
            }
        };
        let (mut parts, body) = response.into_parts();
        let has_body = || !hyper::body::Body::is_end_stream(&body);
        if !asks_for_gzip || !is_packed(&parts.headers) || !has_body() {
            return Ok(Response::from_parts(parts, AnswerBody::Plain(body)));
        }
        content_coding::mark_decompressed(&mut parts.headers);
        Ok(Response::from_parts(parts, AnswerBody::packed(body)))
    }

    /// The answer's head must come so soon after the request's end.
    async fn send_within(
        &self,
        limit: Duration,
        mut request: Request<Outgoing>,
    ) -> Result<Result<Response<Answering<Outgoing>>, ExchangeError>, CallError> {
        let (sent, was_sent) = oneshot::channel();
        request.body_mut().sent = Some(sent);
        let too_late = async {
            let _ = was_sent.await;
            tokio::time::sleep(limit).await;
        };
        tokio::select! {
            response = self.shared.pool.request(request) => Ok(response),
            () = too_late => Err(CallError::Timeout),
        }
    }

    /// As Go's transport, which asks for gzip where nobody else had a wish.
    fn asks_for_gzip(&self, hop: &Hop) -> bool {
        let wish = hop.headers.get(header::ACCEPT_ENCODING);
        !self.shared.transport.disable_compression
            && wish.is_none_or(HeaderValue::is_empty)
            && !hop.headers.contains_key(header::RANGE)
            && hop.method != Method::HEAD
    }

    fn request(&self, hop: &Hop, body: ClientBody, asks_for_gzip: bool) -> Request<Outgoing> {
        let mut headers = hop.headers.clone();
        if let Some(credentials) = credentials::basic_authorization(&hop.uri) {
            headers.entry(header::AUTHORIZATION).or_insert(credentials);
        }
        match headers.entry(header::USER_AGENT) {
            Entry::Vacant(missing) => drop(missing.insert(GO)),
            // Go sends one.
            Entry::Occupied(mut several) if several.iter().nth(1).is_some() => {
                let first = several.get().clone();
                several.insert(first);
            }
            Entry::Occupied(_) => {}
        }
        if body.is_none() && matches!(hop.method, Method::POST | Method::PUT | Method::PATCH) {
            headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        if asks_for_gzip {
            headers.insert(header::ACCEPT_ENCODING, GZIP);
        }
        if self.shared.transport.disable_keep_alives && !headers.contains_key(header::UPGRADE) {
            headers.insert(header::CONNECTION, CLOSE);
        }
        if let Some(authorization) = self.shared.proxies.authorization(&hop.uri) {
            headers.insert(header::PROXY_AUTHORIZATION, authorization.clone());
        }
        let mut request = Request::new(Outgoing { body, sent: None });
        *request.method_mut() = hop.method.clone();
        *request.uri_mut() = hop.uri.clone();
        *request.headers_mut() = headers;
        request
    }
}

/// One exchange, redirects followed. The answer is as the backend sent it, or unpacked where gzip was the gateway's own wish.
///
/// A `Host` header replaces the host of `uri` in the request.
pub async fn exchange(
    client: &HttpClient,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: ClientBody,
) -> Result<Response<AnswerBody>, CallError> {
    let again = match client.sends_again {
        true => body.copy(),
        false => ClientBody::Empty,
    };
    let is_gone = !body.is_none() && again.is_none();
    let mut hop = Hop {
        method,
        uri,
        headers,
    };
    let response = client.ask(&mut hop, body).await?;
    match redirect::location(response.status(), response.headers(), is_gone) {
        Some(_) if client.follows_redirects => {
            let followed = Box::pin(follow(client, hop, response, (is_gone, again))).await;
            followed.map_err(|error| match error {
                CallError::Exchange(error) => CallError::AfterRedirect(error),
                other => other,
            })
        }
        _ => Ok(response),
    }
}

async fn follow(
    client: &HttpClient,
    mut hop: Hop,
    mut response: Response<AnswerBody>,
    (is_gone, mut body): (bool, ClientBody),
) -> Result<Response<AnswerBody>, CallError> {
    let first = hop.uri.clone();
    for _ in 1..MAX_REQUESTS {
        let status = response.status();
        let Some(location) = redirect::location(status, response.headers(), is_gone) else {
            return Ok(response);
        };
        hop = hop.follow(status, location, &first)?;
        if !redirect::keeps_body(status) {
            body = ClientBody::Empty;
        }
        response = client.ask(&mut hop, body.copy()).await?;
    }
    match redirect::location(response.status(), response.headers(), is_gone) {
        Some(_) => Err(CallError::TooManyRedirects),
        None => Ok(response),
    }
}

fn files(transport: &Transport) -> Stamps {
    let tls = transport.tls.iter();
    Stamps::of(tls.flat_map(|tls| {
        let own = tls.certificates.iter().flat_map(|(a, b)| [a, b]);
        tls.ca_certs.iter().chain(own)
    }))
}
