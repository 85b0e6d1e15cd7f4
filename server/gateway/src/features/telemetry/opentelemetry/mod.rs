//! `telemetry/opentelemetry`: the metrics and traces of krakend-otel, for Prometheus and for OTLP collectors.
//!
//! The SDK records every measurement once, and both the Prometheus page and the collectors read from it. Metrics and traces are
//! recorded only if an exporter uses them. Without any exporter, no layer is added to the request path.

mod attributes;
mod body_read;
mod client;
mod collectors;
mod environment;
mod export;
mod instruments;
pub mod interceptor;
mod metric_store;
mod options;
mod otlp_grpc;
mod otlp_http;
mod server;
mod stages;
mod trace;
mod trace_context;

use std::sync::Arc;

use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use serde_json::Value;
use tokio::sync::watch;

pub use self::client::HttpClientTelemetry;

use self::client::{HttpClientMetrics, HttpClientTracing};
use self::collectors::CollectorContext;
use self::environment::{OtelEnvironment, Signal};
use self::instruments::{OtelInstruments, SeriesCache};
use self::metric_store::{MetricStore, PrometheusPage};
use self::options::{BackendTelemetrySelection, OtelOptions, StaticAttribute};
use self::server::{RouteTag, ServerTelemetryLayer};
use self::stages::{StageDurations, StageSpans, StageTelemetryLayer};
use self::trace::RequestTracer;
use super::measure::gin_route;
use super::metrics_page::{MetricsPage, MetricsPages};
use crate::config::{BackendConfig, EndpointConfig, ServiceConfig};
use crate::exchange::headers::gateway_version;
use crate::exchange::{NextProxy, NextResponder};
use crate::features::{
    BuildContext, Diagnostics, GatewayLog, LayerBuildError, PrefixedLog, ServiceAuthentication,
};

pub const NAMESPACE: &str = "telemetry/opentelemetry";

pub struct OpenTelemetry {
    options: Arc<OtelOptions>,
    /// The headers with API keys, which no span reports.
    key_headers: Vec<String>,
    instruments: Option<Arc<OtelInstruments>>,
    tracing: Option<Arc<RequestTracer>>,
    page: Option<Arc<dyn MetricsPage>>,
    /// Signals shutdown to the export tasks. Each task holds a receiver until it has finished.
    shutdown: Arc<watch::Sender<()>>,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    options::parse(options, diagnostics);
}

/// Validates the options with which an endpoint or backend overrides the service's.
pub fn check_overrides(options: &Value, diagnostics: &mut Diagnostics) {
    let _: Option<options::OtelOverrides> = options::decode(options, diagnostics);
}

/// Builds the layer that instruments all requests, except those that the CORS layer responds to itself.
pub fn wrap(
    _: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    Ok(context.meters.wrap_router(next, context.auth))
}

impl OpenTelemetry {
    /// Returns `None` if neither metrics nor traces are exported.
    pub fn new(service: &ServiceConfig, log: &Arc<GatewayLog>) -> Option<Arc<Self>> {
        let mut options =
            options::parse(service.extra.get(NAMESPACE)?, &mut Diagnostics::default())?;
        let environment =
            OtelEnvironment::of_process(PrefixedLog::new(log, "[SERVICE: OpenTelemetry]"));
        if environment.is_disabled() {
            return None;
        }
        for collector in &mut options.exporters.otlp {
            collector.disable_metrics |= !environment.exports(Signal::Metrics);
            collector.disable_traces |= !environment.exports(Signal::Traces);
        }
        let resource = resource(&options, service, &environment);
        let (shutdown, _) = watch::channel(());
        let metric_store = create_metric_store(service, &options, &resource);
        let context = CollectorContext {
            options: &options,
            environment: &environment,
            resource: &resource,
            shutdown: &shutdown,
            log,
        };
        let queues = collectors::start(&context, metric_store.as_ref());
        let uses_semconv = options.layers.global.semantic_convention == "1.27";
        let instruments = metric_store.as_ref();
        let instruments = instruments.map(|it| OtelInstruments::new(&it.meter(), uses_semconv));
        let tracing = (!queues.is_empty()).then(|| {
            let sampler = options.sampler().or_else(|| environment.sampler());
            let provider =
                SdkTracerProvider::builder().with_sampler(sampler.unwrap_or(Sampler::AlwaysOn));
            let provider = queues
                .into_iter()
                .fold(provider, |it, queue| it.with_span_processor(queue));
            Arc::new(RequestTracer::new(
                &provider.build(),
                environment.propagator(),
            ))
        });
        if instruments.is_none() && tracing.is_none() {
            return None;
        }
        let prometheus = || {
            options
                .exporters
                .prometheus
                .iter()
                .filter(|it| !it.disable_metrics)
        };
        let has_process_metrics = prometheus().any(|it| it.process_metrics);
        let page = metric_store.filter(|_| prometheus().next().is_some());
        let page = page.map(|it| {
            Arc::new(PrometheusPage::new(it, &resource, has_process_metrics))
                as Arc<dyn MetricsPage>
        });
        Some(Arc::new(OpenTelemetry {
            options: Arc::new(options),
            key_headers: ServiceAuthentication::new(service)
                .iter()
                .flat_map(ServiceAuthentication::headers_with_keys)
                .collect(),
            instruments: instruments.map(Arc::new),
            tracing,
            page,
            shutdown: Arc::new(shutdown),
        }))
    }

    pub fn pages(&self) -> MetricsPages {
        let prometheus = self.options.exporters.prometheus.iter();
        let prometheus = prometheus.filter(|it| !it.disable_metrics);
        let page = self.page.iter();
        page.flat_map(|page| {
            prometheus
                .clone()
                .map(move |it| (it.address(), page.clone()))
        })
        .collect()
    }

    /// Returns a future that completes after the final export to the collectors, once the configuration is dropped. It times out
    /// after some seconds.
    pub fn flush(&self) -> impl Future<Output = ()> + Send + use<> {
        let shutdown = self.shutdown.clone();
        async move {
            shutdown.send_replace(());
            let _ = tokio::time::timeout(collectors::SHUTDOWN_TIMEOUT * 2, shutdown.closed()).await;
        }
    }

    /// Wraps the router in the layer that records server metrics and spans.
    pub fn wrap_router(&self, next: NextResponder, auth: &ServiceAuthentication) -> NextResponder {
        let global = &self.options.layers.global;
        let instruments = self.instruments.clone();
        let instruments = instruments.filter(|_| !global.disable_metrics);
        let is_traced = !global.disable_traces || !global.disable_propagation;
        let tracing = self.tracing.clone().filter(|_| is_traced);
        if instruments.is_none() && tracing.is_none() {
            return next;
        }
        Arc::new(ServerTelemetryLayer {
            options: self.options.clone(),
            instruments,
            tracing,
            unrouted: RouteTag::new(None, None),
            key_headers: self.key_headers.clone(),
            key_redactor: auth.key_redactor.clone(),
            next,
        })
    }

    /// Wraps an endpoint, so that its responses are attributed to its route.
    pub fn endpoint(&self, endpoint: &EndpointConfig, next: NextResponder) -> NextResponder {
        if self.skips(endpoint) {
            return next;
        }
        let overrides = options::overrides(endpoint.extra.get(NAMESPACE)).global;
        RouteTag::new(Some(gin_route(&endpoint.endpoint)), overrides.as_ref()).wrap(next)
    }

    /// Instruments an endpoint's pipe (all of its backends together).
    pub fn wrap_pipe(&self, endpoint: &EndpointConfig, next: NextProxy) -> NextProxy {
        let overrides = options::overrides(endpoint.extra.get(NAMESPACE)).proxy;
        let options = overrides.as_ref().unwrap_or(&self.options.layers.proxy);
        let attributes = attributes::for_endpoint(endpoint);
        let is_enabled = !self.skips(endpoint);
        let instruments = self.instruments.as_ref();
        let instruments = instruments.filter(|_| is_enabled && !options.disable_metrics);
        let durations = instruments.map(|it| {
            let all = with_static_attributes(&attributes, &options.metrics_static_attributes);
            StageDurations::new(&it.proxy_duration, all)
        });
        let tracing = self.tracing.as_ref();
        let tracing = tracing.filter(|_| is_enabled && !options.disable_traces);
        let spans = tracing.map(|tracing| StageSpans {
            tracing: tracing.clone(),
            name: gin_route(&endpoint.endpoint),
            stage: "proxy",
            attributes: with_static_attributes(&attributes, &options.traces_static_attributes),
            skipped_headers: options
                .report_headers
                .then(|| [&options.skip_headers[..], &self.key_headers].concat()),
        });
        instrument_stage(durations, spans, next)
    }

    /// Instruments a backend, including all its layers.
    pub fn backend(
        &self,
        endpoint: &EndpointConfig,
        backend: &BackendConfig,
        next: NextProxy,
    ) -> NextProxy {
        let options = self.backend_options(backend);
        let (metrics, traces) = (&options.metrics, &options.traces);
        let attributes = attributes::for_backend(endpoint, backend);
        let is_enabled = !self.skips(endpoint);
        let instruments = self.instruments.as_ref();
        let instruments = instruments.filter(|_| is_enabled && !metrics.disable_stage);
        let durations = instruments.map(|it| {
            let all = with_static_attributes(&attributes, &metrics.static_attributes);
            StageDurations::new(&it.backend_duration, all)
        });
        let tracing = self.tracing.as_ref();
        let tracing = tracing.filter(|_| is_enabled && !traces.disable_stage);
        let spans = tracing.map(|tracing| StageSpans {
            tracing: tracing.clone(),
            name: attributes::backend_route(backend),
            stage: "backend",
            attributes: with_static_attributes(&attributes, &traces.static_attributes),
            skipped_headers: traces.report_headers.then(|| traces.skip_headers.clone()),
        });
        instrument_stage(durations, spans, next)
    }

    /// Returns the instrumentation for HTTP requests to a backend, or `None` if they are neither measured nor traced.
    pub fn client_telemetry(
        &self,
        endpoint: &EndpointConfig,
        backend: &BackendConfig,
    ) -> Option<Arc<HttpClientTelemetry>> {
        let options = self.backend_options(backend);
        let attributes = attributes::for_backend(endpoint, backend);
        let is_enabled = |detail: &BackendTelemetrySelection| {
            detail.instruments_requests() && !self.skips(endpoint)
        };
        let instruments = self.instruments.as_ref();
        let metrics = instruments.filter(|_| is_enabled(&options.metrics));
        let metrics = metrics.map(|instruments| HttpClientMetrics {
            instruments: instruments.clone(),
            attributes: with_static_attributes(&attributes, &options.metrics.static_attributes),
            options: options.metrics.clone(),
            series_cache: SeriesCache::default(),
            body_read_series: Default::default(),
        });
        let traces = self
            .tracing
            .as_ref()
            .filter(|_| is_enabled(&options.traces));
        let traces = traces.map(|tracing| HttpClientTracing {
            tracing: tracing.clone(),
            propagates_unsampled: self.options.propagate_unsampled,
            attributes: with_static_attributes(&attributes, &options.traces.static_attributes),
            options: options.traces.clone(),
        });
        let is_instrumented = metrics.is_some() || traces.is_some();
        is_instrumented.then(|| {
            Arc::new(HttpClientTelemetry {
                name: attributes::backend_route(backend),
                metrics,
                traces,
            })
        })
    }

    fn backend_options(&self, backend: &BackendConfig) -> options::OtelBackendOptions {
        let overrides = options::overrides(backend.extra.get(NAMESPACE)).backend;
        let mut options = overrides.unwrap_or_else(|| self.options.layers.backend.clone());
        options
            .traces
            .skip_headers
            .extend_from_slice(&self.key_headers);
        options
    }

    /// Whether `skip_paths` lists the endpoint, either in the router's syntax (`:id`) or in the endpoint's (`{id}`).
    fn skips(&self, endpoint: &EndpointConfig) -> bool {
        let path = &endpoint.endpoint;
        self.options.skips(path) || self.options.skips(&gin_route(path))
    }
}

/// Builds the OpenTelemetry resource that identifies this service.
fn resource(
    options: &OtelOptions,
    service: &ServiceConfig,
    environment: &OtelEnvironment,
) -> Resource {
    let attribute = |key: &'static str, value: &str| KeyValue::new(key, value.to_owned());
    let mut attributes = vec![
        attribute("service.name", "KrakenD"),
        attribute("service.name", &service.name),
        attribute("service.version", gateway_version(service.syntax)),
    ];
    attributes.extend(environment.resource_attributes());
    attributes.extend([
        attribute(
            "service.name",
            environment.service_name().unwrap_or_default(),
        ),
        attribute("service.name", &options.service_name),
        attribute("service.version", &options.service_version),
        attribute("deployment.environment", &options.deploy_env),
    ]);
    // Of the remaining values for one key, the last wins.
    attributes.retain(|attribute| !attribute.value.as_str().is_empty());
    Resource::builder_empty()
        .with_attributes(attributes)
        .build()
}

/// Returns `None` if no exporter has metrics enabled.
fn create_metric_store(
    service: &ServiceConfig,
    options: &OtelOptions,
    resource: &Resource,
) -> Option<MetricStore> {
    let exporters = &options.exporters;
    let is_exported = exporters.otlp.iter().any(|it| !it.disable_metrics)
        || exporters.prometheus.iter().any(|it| !it.disable_metrics);
    let backends = service.endpoints.iter().map(|it| it.backends.len() + 1);
    let max_series = 500 + 8 * backends.sum::<usize>();
    is_exported.then(|| MetricStore::new(resource.clone(), max_series))
}

fn with_static_attributes(base: &[KeyValue], configured: &[StaticAttribute]) -> Vec<KeyValue> {
    let base = base.iter().cloned();
    base.chain(attributes::from_config(configured)).collect()
}

fn instrument_stage(
    durations: Option<StageDurations>,
    spans: Option<StageSpans>,
    next: NextProxy,
) -> NextProxy {
    if durations.is_none() && spans.is_none() {
        next
    } else {
        Arc::new(StageTelemetryLayer {
            durations,
            spans,
            next,
        })
    }
}
