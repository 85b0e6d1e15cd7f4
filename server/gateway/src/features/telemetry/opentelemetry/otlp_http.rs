//! Sends OTLP over HTTP with the same HTTP client that calls backends.

use async_trait::async_trait;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Limited};
use opentelemetry_http::{HttpClient, HttpError};

use crate::config::TransportConfig;
use crate::upstream::client;
use crate::upstream::client::ClientBody;

/// Maximum size of a collector's response, which is normally tiny.
const MAX_RESPONSE_BYTES: usize = 1024 * 1024;

pub struct OtlpHttpClient(client::HttpClient);

impl OtlpHttpClient {
    pub fn new(transport: &TransportConfig) -> Self {
        OtlpHttpClient(client::HttpClient::new(transport, None))
    }
}

impl std::fmt::Debug for OtlpHttpClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OtlpHttpClient")
    }
}

#[async_trait]
impl HttpClient for OtlpHttpClient {
    /// Sends the request without following redirects.
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (parts, body) = request.into_parts();
        let body = ClientBody::full(body);
        let response = self
            .0
            .send_once(parts.method, parts.uri, parts.headers, body);
        let (parts, body) = response.await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?;
        Ok(Response::from_parts(parts, body.to_bytes()))
    }
}
