//! One keep-alive HTTP/1.1 connection to one manager.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// The values that a manager accepts in `x-request-timeout-ms`.
const TIMEOUT_RANGE_MS: std::ops::RangeInclusive<u128> = 100..=60_000;

/// A connection that is opened on first use, and reopened after a failed request.
#[derive(Debug)]
pub struct ApiConnection {
    address: SocketAddr,
    host: HeaderValue,
    token: HeaderValue,
    sender: Option<SendRequest<Full<Bytes>>>,
}

/// A buffered response with any status.
#[derive(Debug)]
pub struct ApiResponse {
    pub status: StatusCode,
    pub body: Bytes,
}

impl ApiConnection {
    /// Prepares a connection to the manager at `address` that authenticates with an API token.
    ///
    /// # Errors
    /// The token contains characters that are invalid in a header.
    pub fn new(address: SocketAddr, token: &str) -> Result<Self> {
        let mut token = HeaderValue::try_from(format!("Bearer {token}")).context("the token")?;
        token.set_sensitive(true);
        Ok(Self {
            address,
            host: HeaderValue::try_from(address.to_string()).context("the address")?,
            token,
            sender: None,
        })
    }

    /// Sends one request, and passes `timeout` on to the manager in a header.
    ///
    /// # Errors
    /// Connecting fails, the response is not valid HTTP, or it does not arrive within `timeout`.
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        precondition: Option<(&'static str, &str)>,
        body: Bytes,
        timeout: Duration,
    ) -> Result<ApiResponse> {
        let timeout_ms = timeout
            .as_millis()
            .clamp(*TIMEOUT_RANGE_MS.start(), *TIMEOUT_RANGE_MS.end());
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, self.host.clone())
            .header(AUTHORIZATION, self.token.clone())
            .header("x-request-timeout-ms", timeout_ms.to_string());
        if !body.is_empty() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        if let Some((name, value)) = precondition {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(body)).context("make the request")?;
        // Take the sender, so that a connection whose request is cancelled midway is not reused.
        let sender = self.sender.take();
        let exchange = exchange(self.address, sender, request);
        let (sender, response) = tokio::time::timeout(timeout, exchange)
            .await
            .with_context(|| format!("{path}: no answer within {timeout:?}"))?
            .with_context(|| format!("{path} at {}", self.address))?;
        self.sender = Some(sender);
        Ok(response)
    }
}

async fn exchange(
    address: SocketAddr,
    sender: Option<SendRequest<Full<Bytes>>>,
    request: Request<Full<Bytes>>,
) -> Result<(SendRequest<Full<Bytes>>, ApiResponse)> {
    let mut sender = match sender.filter(|sender| !sender.is_closed()) {
        Some(sender) => sender,
        None => {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let (sender, connection) = handshake(TokioIo::new(stream)).await?;
            // The task ends when the sender is dropped.
            tokio::spawn(connection);
            sender
        }
    };
    sender.ready().await?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
    let body = body.map_err(|error| anyhow::anyhow!("the answer's body: {error}"))?;
    let response = ApiResponse {
        status: head.status,
        body: body.to_bytes(),
    };
    Ok((sender, response))
}

impl ApiResponse {
    /// Checks that the status is 2xx.
    ///
    /// # Errors
    /// The status is not 2xx. The error includes the status and the start of the body.
    pub fn ok(self) -> Result<Self> {
        if self.status.is_success() {
            return Ok(self);
        }
        let text = String::from_utf8_lossy(&self.body);
        let text: String = text.chars().take(300).collect();
        anyhow::bail!("answered {}: {text}", self.status)
    }
}
