//! The layers that measure the duration and outcome of each stage of a request.
//!
//! An endpoint has these layers only if the service configures telemetry.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Response;
use hyper::body::Body as _;

use super::metrics::{self, KrakendMetrics};
use super::metrics_page::MetricsPages;
use super::opentelemetry::{HttpClientTelemetry, OpenTelemetry};
use crate::config::{self, EndpointConfig, ServiceConfig};
use crate::exchange::{
    ClientRequest, GatewayBody, NextProxy, NextResponder, Proxy, ProxyRequest, ProxyResponse,
    Responder,
};
use crate::features::GatewayLog;
use crate::upstream::client::BackendCallError;

/// The measurements of one endpoint response.
pub struct ResponseMeasurement {
    pub duration: Duration,
    pub status: u16,
    /// The body's size, as far as it is known when the response starts.
    pub size: u64,
}

/// The duration and result of a call to an endpoint's pipe or to a backend.
pub struct CallMeasurement<'c> {
    pub duration: Duration,
    pub result: &'c Result<ProxyResponse, BackendCallError>,
}

impl CallMeasurement<'_> {
    pub fn is_complete(&self) -> bool {
        self.result
            .as_ref()
            .is_ok_and(|response| response.is_complete)
    }

    pub fn is_error(&self) -> bool {
        match self.result {
            Ok(response) => !response.errors.is_empty(),
            Err(_) => true,
        }
    }
}

pub type ResponseObserver = Box<dyn Fn(&ResponseMeasurement) + Send + Sync>;
pub type CallObserver = Box<dyn Fn(&CallMeasurement<'_>) + Send + Sync>;

/// The metrics and OpenTelemetry instrumentation that a service configures.
#[derive(Default)]
pub struct ServiceTelemetry {
    metrics: Option<Arc<KrakendMetrics>>,
    open_telemetry: Option<Arc<OpenTelemetry>>,
}

impl ServiceTelemetry {
    pub fn new(service: &ServiceConfig, log: &Arc<GatewayLog>) -> Self {
        let metrics = service.extra.get(metrics::NAMESPACE);
        ServiceTelemetry {
            metrics: metrics.map(|options| Arc::new(KrakendMetrics::new(options))),
            open_telemetry: OpenTelemetry::new(service, log),
        }
    }

    /// Returns the metrics pages to serve, with their listen addresses.
    pub fn pages(&self) -> MetricsPages {
        let metrics = self.metrics.iter().flat_map(KrakendMetrics::pages);
        let open_telemetry = self.open_telemetry.iter().flat_map(|it| it.pages());
        metrics.chain(open_telemetry).collect()
    }

    /// Returns a future that completes when the remaining telemetry has been exported to the collectors, after the configuration
    /// is dropped.
    pub fn flush(&self) -> Option<impl Future<Output = ()> + Send + use<>> {
        self.open_telemetry.as_ref().map(|it| it.flush())
    }

    pub fn wrap_router(
        &self,
        next: NextResponder,
        auth: &crate::features::ServiceAuthentication,
    ) -> NextResponder {
        match &self.open_telemetry {
            Some(open_telemetry) => open_telemetry.wrap_router(next, auth),
            None => next,
        }
    }

    pub fn wrap_endpoint(&self, endpoint: &EndpointConfig, next: NextResponder) -> NextResponder {
        let observer = self.metrics.as_ref().and_then(|it| it.endpoint(endpoint));
        let next: NextResponder = match observer {
            Some(observer) => Arc::new(MeasuredResponder { observer, next }),
            None => next,
        };
        match &self.open_telemetry {
            Some(open_telemetry) => open_telemetry.endpoint(endpoint, next),
            None => next,
        }
    }

    pub fn wrap_pipe(&self, endpoint: &EndpointConfig, next: NextProxy) -> NextProxy {
        let observer = self.metrics.as_ref().and_then(|it| it.pipe(endpoint));
        let next = with_observer(observer, next);
        match &self.open_telemetry {
            Some(open_telemetry) => open_telemetry.wrap_pipe(endpoint, next),
            None => next,
        }
    }

    pub fn wrap_backend(
        &self,
        endpoint: &EndpointConfig,
        backend: &config::BackendConfig,
        next: NextProxy,
    ) -> NextProxy {
        let observer = self.metrics.as_ref().and_then(|it| it.backend(backend));
        let next = with_observer(observer, next);
        match &self.open_telemetry {
            Some(open_telemetry) => open_telemetry.backend(endpoint, backend, next),
            None => next,
        }
    }

    /// Returns the instrumentation for HTTP requests to a backend, or `None` if they are neither measured nor traced.
    pub fn client_telemetry(
        &self,
        endpoint: &EndpointConfig,
        backend: &config::BackendConfig,
    ) -> Option<Arc<HttpClientTelemetry>> {
        let open_telemetry = self.open_telemetry.as_ref()?;
        open_telemetry.client_telemetry(endpoint, backend)
    }
}

struct MeasuredResponder {
    observer: ResponseObserver,
    next: NextResponder,
}

impl Responder for MeasuredResponder {
    fn respond(&self, request: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let future = async move {
            let started = Instant::now();
            let response = self.next.respond(request).await;
            let measurement = ResponseMeasurement {
                duration: started.elapsed(),
                status: response.status().as_u16(),
                size: response.body().size_hint().lower(),
            };
            (self.observer)(&measurement);
            response
        };
        future.boxed()
    }
}

struct MeasuredProxy {
    observer: CallObserver,
    next: NextProxy,
}

fn with_observer(observer: Option<CallObserver>, next: NextProxy) -> NextProxy {
    match observer {
        Some(observer) => Arc::new(MeasuredProxy { observer, next }),
        None => next,
    }
}

impl Proxy for MeasuredProxy {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        let call = async move {
            let started = Instant::now();
            let result = self.next.call(request).await;
            let call = CallMeasurement {
                duration: started.elapsed(),
                result: &result,
            };
            (self.observer)(&call);
            result
        };
        call.boxed()
    }
}

/// Formats an endpoint's path as KrakenD's router does: `/users/:id`.
pub fn gin_route(endpoint: &str) -> String {
    endpoint.replace('{', ":").replace('}', "")
}

/// Formats a backend's URL pattern as KrakenD stores it: `/users/{{.Id}}`.
pub fn go_template(pattern: &str) -> String {
    let mut text = String::with_capacity(pattern.len() + 4);
    let mut parts = pattern.split('{');
    text.push_str(parts.next().unwrap_or_default());
    for part in parts {
        let mut letters = part.chars();
        let first = letters.next().unwrap_or_default().to_ascii_uppercase();
        let rest = letters.as_str().replacen('}', "}}", 1);
        text.push_str("{{.");
        text.push(first);
        text.push_str(&rest);
    }
    text
}
