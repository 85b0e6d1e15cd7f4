//! A small HTTP/1.1 client that uses one connection per request and limits the size of response bodies.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderMap};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;

/// The limit on a response body. Screenshots and statistics are the largest responses.
const MAX_BODY_BYTES: usize = 32 * 1024 * 1024;

/// An HTTP request. `path` includes the query string.
#[derive(Clone, Debug, Default)]
pub struct HttpRequest {
    pub method: &'static str,
    pub path: String,
    pub headers: Vec<(&'static str, String)>,
    pub body: Option<Bytes>,
}

/// An HTTP response with a fully buffered body.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl HttpRequest {
    /// Creates a GET request.
    pub fn get(path: impl Into<String>) -> Self {
        Self {
            method: "GET",
            path: path.into(),
            ..Self::default()
        }
    }

    /// Creates a request with a JSON body.
    pub fn json(method: &'static str, path: impl Into<String>, body: &Value) -> Self {
        Self::get(path).with_body(method, Bytes::from(body.to_string()))
    }

    /// Sets the method and an already serialized JSON body.
    pub fn with_body(mut self, method: &'static str, body: Bytes) -> Self {
        self.method = method;
        self.body = Some(body);
        self.header(CONTENT_TYPE.as_str(), "application/json")
    }

    /// Adds a request header.
    #[must_use]
    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// Sends the request on a new connection.
    ///
    /// # Errors
    /// Connecting fails, the response is not valid HTTP, or it does not arrive within `timeout`.
    pub async fn send(&self, server: SocketAddr, timeout: Duration) -> Result<HttpResponse> {
        let describe = || format!("{} http://{server}{}", self.method, self.path);
        let response = tokio::time::timeout(timeout, self.exchange(server)).await;
        response
            .with_context(|| format!("{}: no answer within {timeout:?}", describe()))?
            .with_context(describe)
    }

    async fn exchange(&self, server: SocketAddr) -> Result<HttpResponse> {
        let stream = TcpStream::connect(server).await?;
        self.exchange_on(stream, server).await
    }

    /// Sends the request on a connection that the caller opened, so that the caller can distinguish a request that was never
    /// sent.
    ///
    /// # Errors
    /// The response is not valid HTTP, or the connection was closed.
    pub async fn exchange_on(&self, stream: TcpStream, server: SocketAddr) -> Result<HttpResponse> {
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let driver = tokio::spawn(connection);
        let mut request = Request::builder().method(self.method).uri(&self.path);
        request = request
            .header(HOST, server.to_string())
            .header(CONNECTION, "close");
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request = request.body(Full::new(self.body.clone().unwrap_or_default()))?;
        let response = sender.send_request(request).await?;
        let status = response.status();
        let headers = response.headers().clone();
        let body = Limited::new(response.into_body(), MAX_BODY_BYTES)
            .collect()
            .await;
        driver.abort();
        match body {
            Ok(body) => Ok(HttpResponse {
                status,
                headers,
                body: body.to_bytes(),
            }),
            Err(error) => bail!("the answer's body: {error}"),
        }
    }
}

impl HttpResponse {
    /// Parses the body as JSON.
    ///
    /// # Errors
    /// The body is not JSON. The error includes an excerpt.
    pub fn json(&self) -> Result<Value> {
        serde_json::from_slice(&self.body)
            .with_context(|| format!("no JSON in the answer {}: {}", self.status, self.excerpt()))
    }

    /// Returns the start of the body, for error messages.
    pub fn excerpt(&self) -> String {
        String::from_utf8_lossy(&self.body)
            .chars()
            .take(600)
            .collect()
    }

    /// Checks that the status is 2xx.
    ///
    /// # Errors
    /// The status is not 2xx. The error includes the status and an excerpt of the body.
    pub fn ok(self) -> Result<Self> {
        if self.status.is_success() {
            Ok(self)
        } else {
            bail!("answered {}: {}", self.status, self.excerpt())
        }
    }
}
