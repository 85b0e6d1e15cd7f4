//! Calls an authentication service. A call only reads, so it may be repeated whatever its method.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Response, StatusCode, Uri};
use http_body_util::{BodyExt as _, Limited};
use tokio::time::timeout;

use super::ForwardAuthOptions;
use crate::upstream::client::{BackendCallError, ClientBody, HttpClient, RequestHop};
use crate::upstream::dns::FallbackPolicy;

/// Bounds the load that a request adds to a service whose replicas all fail.
const MAX_REPLICAS_TRIED: u32 = 4;
/// Enough for a sign-in page. A longer body is replaced by an empty one.
const MAX_BODY_BYTES: usize = 256 * 1024;

pub struct AuthService {
    client: HttpClient,
    method: Method,
    url: Uri,
    timeout: Duration,
}

/// The service has neither admitted nor refused a request.
#[derive(Debug, thiserror::Error)]
pub enum AuthServiceError {
    #[error(transparent)]
    Call(#[from] BackendCallError),
    #[error("it did not respond within the timeout")]
    Timeout,
    #[error("it responded with status {}", .0.as_u16())]
    Status(StatusCode),
}

impl AuthService {
    pub fn new(client: &HttpClient, options: &ForwardAuthOptions) -> Self {
        Self {
            client: client.clone(),
            method: options.method.clone(),
            url: options.url.clone(),
            timeout: options.timeout,
        }
    }

    /// Returns an admission or a refusal.
    pub async fn call(&self, headers: &HeaderMap) -> Result<Response<Bytes>, AuthServiceError> {
        let result = timeout(self.timeout, self.call_replicas(headers)).await;
        result.unwrap_or(Err(AuthServiceError::Timeout))
    }

    /// Calls another address if one fails or is slow.
    async fn call_replicas(
        &self,
        headers: &HeaderMap,
    ) -> Result<Response<Bytes>, AuthServiceError> {
        let Some(destination) = self.client.destination(&self.url) else {
            return self.call_address(headers, None).await;
        };
        let Ok(first) = destination.choose(None, self.client.dns_max_age()).await else {
            // The call itself reports the failed lookup.
            return self.call_address(headers, None).await;
        };
        let policy = FallbackPolicy {
            delay: self.timeout / MAX_REPLICAS_TRIED,
            max_addresses: MAX_REPLICAS_TRIED as usize,
            is_final: |_| false,
        };
        let attempt = |ip| self.call_address(headers, Some(ip));
        let (_, response) = destination.try_addresses(first, policy, attempt).await?;
        Ok(response)
    }

    async fn call_address(
        &self,
        headers: &HeaderMap,
        address: Option<IpAddr>,
    ) -> Result<Response<Bytes>, AuthServiceError> {
        let mut hop = RequestHop::new(self.method.clone(), self.url.clone(), headers.clone());
        hop.preferred_address = address;
        hop.is_read_only = true;
        let response = self.client.dispatch(&mut hop, ClientBody::Empty).await?;
        let (head, body) = response.into_parts();
        if !(200..500).contains(&head.status.as_u16()) {
            return Err(AuthServiceError::Status(head.status));
        }
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        Ok(Response::from_parts(head, body))
    }
}
