//! The HTTP client for the managers' API, with failover between managers.

mod server_url;

use std::{
    io::Read,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::Context;
use bytes::Bytes;
use flate2::read::GzDecoder;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use krakend_api::Problem;
use krakend_connect::{CaPin, HttpClient};

use super::{
    credentials::{Credentials, ExchangedToken, IdTokenSource},
    old_manager,
    options::ClientOptions,
    profile::ConnectionSettings,
    response_error::ApiResponseError,
};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_RATE_LIMIT_WAIT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 64 << 20;
const MAX_PROBLEM_BYTES: usize = 1 << 20;

/// Sends API requests to a manager, and fails over to the next one if it does not respond.
pub struct ApiClient {
    servers: Vec<String>,
    /// Whether any of them was named with `http://`, and is contacted with HTTPS.
    has_changed_scheme: bool,
    /// The index of the server that responded last. It is tried first, so that a frozen one costs a command only one timeout.
    preferred: AtomicUsize,
    credentials: Arc<Credentials>,
    http: HttpClient,
}

/// A request to the API.
pub struct ApiRequest {
    pub method: Method,
    pub path: String,
    pub headers: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
    /// The timeout for receiving the whole response.
    pub timeout: Duration,
    /// Marks a POST that changes nothing, so that a timeout is not reported as a possible write.
    pub read_only: bool,
}

impl Default for ApiRequest {
    fn default() -> Self {
        Self {
            method: Method::GET,
            path: String::new(),
            headers: Vec::new(),
            body: Vec::new(),
            timeout: RESPONSE_TIMEOUT,
            read_only: false,
        }
    }
}

impl ApiRequest {
    /// Builds a POST with a JSON body and an idempotency key, so that it takes effect once however often it is sent.
    pub fn post(path: impl Into<String>, body: &serde_json::Value) -> Self {
        Self {
            method: Method::POST,
            path: path.into(),
            headers: vec![
                ("content-type", "application/json".into()),
                ("idempotency-key", uuid::Uuid::new_v4().to_string()),
            ],
            body: body.to_string().into_bytes(),
            ..Self::default()
        }
    }

    /// Adds an idempotency key to a write that has none. If a response is lost, the request goes to the next manager, which must
    /// not apply it again.
    fn with_idempotency_key(mut self) -> Self {
        const KEY: &str = "idempotency-key";
        let has_key = self.headers.iter().any(|(name, _)| *name == KEY);
        if self.method != Method::GET && !has_key {
            let key = uuid::Uuid::new_v4().to_string();
            self.headers.push((KEY, key));
        }
        self
    }
}

/// No manager responded, or none was able to handle the request.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UnreachableError(pub String);

impl ApiClient {
    pub fn new(options: &ClientOptions) -> anyhow::Result<Self> {
        let target = ConnectionSettings::load(options)?;
        // A mistake in the servers is reported before a missing token.
        Self::resolve_servers(&target)?;
        Self::with_credentials(&target, Credentials::shared(target.token.clone())?)
    }

    pub(crate) fn with_credentials(
        target: &ConnectionSettings,
        credentials: impl Into<Arc<Credentials>>,
    ) -> anyhow::Result<Self> {
        let credentials = credentials.into();
        let ca_file = target.ca_file.as_deref();
        let http = match &*credentials {
            Credentials::Token(token) if let Some(pin) = CaPin::in_token(token) => {
                HttpClient::with_pin(pin, ca_file, "--ca-file")?
            }
            _ => HttpClient::new(ca_file, "--ca-file")?,
        };
        let servers = Self::resolve_servers(target)?;
        Ok(Self {
            credentials,
            has_changed_scheme: servers != target.servers,
            servers,
            preferred: AtomicUsize::new(0),
            http,
        })
    }

    fn resolve_servers(target: &ConnectionSettings) -> anyhow::Result<Vec<String>> {
        let resolve = |server: &String| server_url::resolve(server, target.allows_http);
        target.servers.iter().map(resolve).collect()
    }

    /// Returns the API token. A workload's is exchanged first, and again before it expires.
    pub async fn token(&self) -> anyhow::Result<Option<String>> {
        let (source, exchanged) = match &*self.credentials {
            Credentials::None => return Ok(None),
            Credentials::Token(token) => return Ok(Some(token.clone())),
            Credentials::Workload { source, exchanged } => (source, exchanged),
        };
        let mut current = exchanged.lock().await;
        if current
            .as_ref()
            .is_none_or(|token| token.needs_renewal(Instant::now()))
        {
            match self.exchange(source).await {
                Ok(token) => *current = Some(token),
                Err(error)
                    if current
                        .as_ref()
                        .is_none_or(|token| token.is_expired(Instant::now())) =>
                {
                    return Err(error);
                }
                // The next request tries again.
                Err(_) => {}
            }
        }
        Ok(current.as_ref().map(|token| token.text.clone()))
    }

    async fn exchange(&self, source: &IdTokenSource) -> anyhow::Result<ExchangedToken> {
        let body = serde_json::json!({ "id_token": source.read().await? });
        let request = ApiRequest {
            read_only: true,
            ..ApiRequest::post("/v1/sign-in/exchange", &body)
        };
        let sent = Instant::now();
        let response = self.send_with_failover(&request, None).await?;
        ExchangedToken::new(serde_json::from_slice(&response)?, sent)
    }

    /// The server that responded last.
    pub fn preferred_server(&self) -> &str {
        let server = self.servers.get(self.preferred.load(Ordering::Relaxed));
        server.map_or("", String::as_str)
    }

    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// Returns a copy of this client that uses only `server`.
    pub fn pinned_to(&self, server: &str) -> Self {
        Self {
            servers: vec![server.to_owned()],
            has_changed_scheme: self.has_changed_scheme,
            preferred: AtomicUsize::new(0),
            credentials: self.credentials.clone(),
            http: self.http.clone(),
        }
    }

    /// Returns a copy of this client that uses only the first server to respond. Used for data that is local to a manager, such
    /// as its log.
    pub async fn pinned_to_first_reachable(&self) -> anyhow::Result<Self> {
        let request = ApiRequest {
            path: "/livez".into(),
            ..ApiRequest::default()
        };
        let mut failures = Vec::new();
        for (_, server) in self.servers_in_order() {
            match self.send_to(server, &request, None).await {
                Ok(_) => return Ok(self.pinned_to(server)),
                Err(reason) => failures.push(reason),
            }
        }
        Err(unreachable_error(&failures, self.has_changed_scheme))
    }

    /// Sends a request and returns the response body. A problem response becomes an error that says what went wrong and what to
    /// do.
    pub async fn request(&self, request: ApiRequest) -> anyhow::Result<Vec<u8>> {
        let request = request.with_idempotency_key();
        let response = self.retrying(|| async {
            let token = self.token().await?;
            self.send_with_failover(&request, token.as_deref()).await
        });
        match response.await {
            Ok(body) => Ok(body),
            Err(error) => Err(old_manager::explain(self, error).await),
        }
    }

    pub async fn get<T: serde::de::DeserializeOwned>(&self, path: &str) -> anyhow::Result<T> {
        let request = ApiRequest {
            path: path.into(),
            ..ApiRequest::default()
        };
        let body = self.request(request).await?;
        serde_json::from_slice(&body).with_context(|| format!("reading the answer of {path}"))
    }

    /// Repeats a request that was refused before it had any effect: while the token's own limit asks
    /// to wait, and once if a workload's token has ended, as it does when its rule changes.
    async fn retrying<T, F: Future<Output = anyhow::Result<T>>>(
        &self,
        send: impl Fn() -> F,
    ) -> anyhow::Result<T> {
        let deadline = Instant::now() + MAX_RATE_LIMIT_WAIT;
        let mut may_exchange = true;
        loop {
            let error = match send().await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            match (error.downcast_ref::<ApiResponseError>(), &*self.credentials) {
                (Some(response), _) if response.is_token_limit() && Instant::now() < deadline => {
                    let wait_s = response.problem.retry_after_s.unwrap_or(1);
                    tokio::time::sleep(Duration::from_secs(wait_s).min(MAX_RATE_LIMIT_WAIT)).await;
                }
                (Some(response), Credentials::Workload { exchanged, .. })
                    if response.status == StatusCode::UNAUTHORIZED && may_exchange =>
                {
                    may_exchange = false;
                    *exchanged.lock().await = None;
                }
                _ => return Err(error),
            }
        }
    }

    /// Yields each server once with its index, beginning with the preferred one.
    fn servers_in_order(&self) -> impl Iterator<Item = (usize, &String)> {
        let servers = self.servers.iter().enumerate().cycle();
        let first = self.preferred.load(Ordering::Relaxed);
        servers.skip(first).take(self.servers.len())
    }

    pub(crate) async fn send_with_failover(
        &self,
        request: &ApiRequest,
        token: Option<&str>,
    ) -> anyhow::Result<Vec<u8>> {
        let mut failures = Vec::new();
        for (index, server) in self.servers_in_order() {
            let response = self.send_to(server, request, token).await;
            if response.is_ok() {
                self.preferred.store(index, Ordering::Relaxed);
            }
            match response {
                Ok((status, body)) if status.is_success() => return Ok(body),
                // Another manager may know the leader, or may not be shutting down.
                Ok((status, body)) if should_fail_over(status, &body) => {
                    failures.push(format!(
                        "{server}: {}",
                        ApiResponseError::from_response(status, &body)
                    ));
                }
                Ok((status, body)) => {
                    return Err(ApiResponseError::from_response(status, &body).into());
                }
                Err(reason) => failures.push(reason),
            }
        }
        Err(unreachable_error(&failures, self.has_changed_scheme))
    }

    /// Sends a GET whose response may be large or long-lived. The caller reads the body.
    pub async fn open_stream(
        &self,
        api_request: &ApiRequest,
    ) -> anyhow::Result<http::Response<Incoming>> {
        self.retrying(|| self.open_stream_once(api_request)).await
    }

    async fn open_stream_once(
        &self,
        api_request: &ApiRequest,
    ) -> anyhow::Result<http::Response<Incoming>> {
        let token = self.token().await?;
        let mut failures = Vec::new();
        for (index, server) in self.servers_in_order() {
            let mut request =
                self.request_builder(server, Method::GET, &api_request.path, token.as_deref())?;
            for (name, value) in &api_request.headers {
                request = request.header(*name, value);
            }
            let request = self.http.request(request.body(Full::default())?);
            let response = tokio::time::timeout(api_request.timeout, request).await;
            if matches!(response, Ok(Ok(_))) {
                self.preferred.store(index, Ordering::Relaxed);
            }
            match response {
                Ok(Ok(response)) if response.status().is_success() => return Ok(response),
                Ok(Ok(response)) => {
                    let status = response.status();
                    let body = Limited::new(response.into_body(), MAX_PROBLEM_BYTES);
                    let body = body
                        .collect()
                        .await
                        .map(http_body_util::Collected::to_bytes);
                    let body = body.unwrap_or_default();
                    if !should_fail_over(status, &body) {
                        return Err(ApiResponseError::from_response(status, &body).into());
                    }
                    failures.push(format!(
                        "{server}: {}",
                        ApiResponseError::from_response(status, &body)
                    ));
                }
                Ok(Err(error)) => {
                    failures.push(format_connection_error(&self.http, server, &error))
                }
                Err(_) => failures.push(format_timeout(server, api_request)),
            }
        }
        Err(unreachable_error(&failures, self.has_changed_scheme))
    }

    fn request_builder(
        &self,
        server: &str,
        method: Method,
        path: &str,
        token: Option<&str>,
    ) -> anyhow::Result<http::request::Builder> {
        let uri = format!("{}{path}", server.trim_end_matches('/'));
        let uri: http::Uri = uri
            .parse()
            .with_context(|| format!("--server {server}: write http://HOST:PORT"))?;
        let builder = Request::builder().method(method).uri(uri);
        Ok(match token {
            Some(token) => builder.header("authorization", format!("Bearer {token}")),
            None => builder,
        })
    }

    /// Sends a request to one server. Returns the status and body, or the reason why there was no response.
    async fn send_to(
        &self,
        server: &str,
        api_request: &ApiRequest,
        token: Option<&str>,
    ) -> Result<(StatusCode, Vec<u8>), String> {
        let request =
            self.request_builder(server, api_request.method.clone(), &api_request.path, token);
        let mut request = request.map_err(|error| error.to_string())?;
        for (name, value) in &api_request.headers {
            request = request.header(*name, value);
        }
        let request = request.header("accept-encoding", "gzip");
        let body = Full::new(Bytes::from(api_request.body.clone()));
        let request = request.body(body).map_err(|error| error.to_string())?;
        let exchange = async {
            let response = self.http.request(request).await;
            let response =
                response.map_err(|error| format_connection_error(&self.http, server, &error))?;
            let status = response.status();
            let is_compressed = response.headers().contains_key("content-encoding");
            let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect();
            let body = body.await;
            let body =
                body.map_err(|error| format!("{server}: the response was cut off: {error}"))?;
            let body = body.to_bytes();
            let body = if is_compressed {
                decompress(&body).map_err(|error| format!("{server}: {error}"))?
            } else {
                body.to_vec()
            };
            Ok((status, body))
        };
        let exchange = tokio::time::timeout(api_request.timeout, exchange).await;
        exchange.unwrap_or_else(|_| Err(format_timeout(server, api_request)))
    }
}

/// Whether another manager may be able to handle the request. An indeterminate write is not retried, because it must never be
/// repeated without its idempotency key.
fn should_fail_over(status: StatusCode, body: &[u8]) -> bool {
    let problem = serde_json::from_slice::<Problem>(body).unwrap_or_default();
    // A 504 that is not indeterminate is a read whose manager cannot reach a leader, although there may be one.
    let retryable = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT];
    retryable.contains(&status) && !problem.indeterminate
}

fn format_connection_error(
    http: &HttpClient,
    server: &str,
    error: &hyper_util::client::legacy::Error,
) -> String {
    let mut reason = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        reason = cause.to_string();
        source = cause.source();
    }
    let uri = server.parse().unwrap_or_default();
    match http.proxy_for(&uri) {
        Some(proxy) => format!(
            "{server} does not answer: {reason} (through the proxy {proxy}; NO_PROXY exempts a host)"
        ),
        None => format!("{server} does not answer: {reason}"),
    }
}

fn format_timeout(server: &str, request: &ApiRequest) -> String {
    let effect = if request.read_only || request.method == Method::GET {
        "nothing was changed"
    } else {
        "a write may or may not have happened"
    };
    let timeout_s = request.timeout.as_secs();
    format!("{server} did not answer within {timeout_s} s; {effect}")
}

fn unreachable_error(failures: &[String], has_changed_scheme: bool) -> anyhow::Error {
    let mut text = failures.join("\n");
    // Suggest other addresses only if every connection failed. A server that responded had the right address.
    if failures.iter().all(|it| it.contains(" does not answer: ")) {
        text.push_str("\nName managers with --server, KRAKEND_CM_SERVER or a profile");
        if has_changed_scheme {
            text = format!("{text}\n{}", server_url::HTTPS_ADVICE);
        }
    }
    UnreachableError(text).into()
}

/// Decompresses a gzip-encoded response body.
fn decompress(compressed: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    let decoder = GzDecoder::new(compressed);
    decoder
        .take(MAX_RESPONSE_BYTES as u64)
        .read_to_end(&mut plain)?;
    Ok(plain)
}

pub(super) async fn delete(client: &ApiClient, path: &str) -> anyhow::Result<()> {
    let request = ApiRequest {
        method: Method::DELETE,
        path: path.into(),
        ..ApiRequest::default()
    };
    client.request(request).await.map(drop)
}

#[cfg(test)]
mod tests;
