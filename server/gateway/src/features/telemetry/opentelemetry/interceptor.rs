//! Reports a backend's HTTP requests to telemetry.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Response;
use http::header::TRANSFER_ENCODING;

use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::features::HttpClientTelemetry;
use crate::upstream::client::call_context::BackendCallContext;
use crate::upstream::client::{
    BackendBody, BackendCallError, ClientBody, HttpClient, RequestHop, RequestInterceptor,
};

pub struct TelemetryInterceptor {
    pub telemetry: Arc<HttpClientTelemetry>,
    pub next: HttpClient,
}

impl RequestInterceptor for TelemetryInterceptor {
    fn send<'h>(
        &'h self,
        hop: &'h mut RequestHop,
        body: ClientBody,
    ) -> BoxFuture<'h, Result<Response<BackendBody>, BackendCallError>> {
        // KrakenD reports a length of 0 for a chunked body.
        let size = if hop.headers.contains_key(TRANSFER_ENCODING) {
            Some(0)
        } else {
            hyper::body::Body::size_hint(&body).exact()
        };
        let exchange = self
            .telemetry
            .begin(&hop.method, &hop.uri, &mut hop.headers, size);
        let response = async move {
            match self.next.dispatch(hop, body).await {
                Ok(response) => Ok(exchange.on_response(response)),
                Err(error) => {
                    exchange.on_error(&error);
                    Err(error)
                }
            }
        };
        response.boxed()
    }
}

/// Runs each call with a [`BackendCallContext`] of its own.
pub struct CallContextLayer(pub NextProxy);

impl Proxy for CallContextLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        let deadline = request.deadline;
        BackendCallContext::scope(deadline, self.0.call(request)).boxed()
    }
}
