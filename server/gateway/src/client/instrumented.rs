//! Sends backend requests and reports them to telemetry.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{HeaderMap, TRANSFER_ENCODING};
use http::{Method, Response, Uri};

use super::redirect::RequestHop;
use super::{BackendBody, BackendCallError, HttpClient};
use crate::exchange::ClientBody;
use crate::layers::HttpClientTelemetry;

impl HttpClient {
    /// Returns a clone of this client that reports every request to `telemetry`.
    pub fn with_telemetry(&self, telemetry: Option<&Arc<HttpClientTelemetry>>) -> Self {
        HttpClient {
            telemetry: telemetry.cloned(),
            ..self.clone()
        }
    }

    pub(super) fn send_instrumented<'h>(
        &'h self,
        telemetry: &'h Arc<HttpClientTelemetry>,
        hop: &'h mut RequestHop,
        body: ClientBody,
    ) -> BoxFuture<'h, Result<Response<BackendBody>, BackendCallError>> {
        // KrakenD reports a length of 0 for a chunked body.
        let size = if hop.headers.contains_key(TRANSFER_ENCODING) {
            Some(0)
        } else {
            hyper::body::Body::size_hint(&body).exact()
        };
        let exchange = telemetry.begin(&hop.method, &hop.uri, &mut hop.headers, size);
        let response = async move {
            let response = match &self.cache {
                Some(cache) => self.send_cached(cache, hop, body).await,
                None => self.send(hop, body).await,
            };
            match response {
                Ok(response) => Ok(exchange.on_response(response)),
                Err(error) => {
                    exchange.on_error(&error);
                    Err(error)
                }
            }
        };
        response.boxed()
    }

    /// Sends a single request. Following redirects is left to the caller.
    pub async fn send_once(
        &self,
        method: Method,
        uri: Uri,
        headers: HeaderMap,
        body: ClientBody,
    ) -> Result<Response<BackendBody>, BackendCallError> {
        let mut hop = RequestHop::new(method, uri, headers);
        self.dispatch(&mut hop, body).await
    }
}
