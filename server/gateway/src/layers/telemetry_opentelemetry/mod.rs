//! `telemetry/opentelemetry`: the metrics and traces of krakend-otel, for Prometheus and for collectors that take OTLP.
//!
//! The SDK records every measurement once; the page and the collectors are told what it has. Without an exporter that wants them
//! there are no metrics, and no traces: then nothing of this stands in a request's way.

mod attributes;
mod collectors;
mod exchanges;
mod export;
mod instruments;
mod options;
mod post;
mod reading;
mod recorded;
mod server;
mod stages;
mod trace;
mod underway;

use std::sync::Arc;

use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use serde_json::Value;
use tokio::sync::watch;

pub use self::exchanges::Exchanges;
pub use self::underway::Underway;

use self::exchanges::{Measured, Traced};
use self::instruments::{Instruments, Known};
use self::options::{Attribute, Detail, Options};
use self::recorded::{Metrics, Recorded};
use self::server::{Answering, Server};
use self::stages::{Durations, Spans, Stage};
use self::trace::Tracing;
use super::telemetry_measure::route;
use super::telemetry_pages::{Page, Pages};
use super::{Log, Notes, Place};
use crate::config::{Backend, Endpoint, ServiceConfig};
use crate::engine::{NextProxy, NextResponder, gateway_version};

pub const NAMESPACE: &str = "telemetry/opentelemetry";

pub struct OpenTelemetry {
    options: Arc<Options>,
    instruments: Option<Arc<Instruments>>,
    tracing: Option<Arc<Tracing>>,
    page: Option<Arc<dyn Page>>,
    /// Whoever sends to collectors has a receiver until it is done.
    configuration: Arc<watch::Sender<()>>,
}

pub fn check(options: &Value, notes: &mut Notes) {
    options::read(options, notes);
}

/// What an endpoint or a backend says of its own layers.
pub fn check_own(options: &Value, notes: &mut Notes) {
    let _: Option<options::Own> = options::typed(options, notes);
}

/// All that is answered, but what CORS refuses.
pub fn wrap(_: &Value, next: NextResponder, place: &Place<'_>) -> Result<NextResponder, String> {
    Ok(place.meters.around_router(next))
}

impl OpenTelemetry {
    /// `None` where nobody is to be told anything.
    pub fn new(service: &ServiceConfig, log: &Arc<Log>) -> Option<Arc<Self>> {
        let options = options::read(service.extra.get(NAMESPACE)?, &mut Notes::default())?;
        let resource = resource(&options, service);
        let (configuration, _) = watch::channel(());
        let recorded = recorded(service, &options, &resource);
        let queues = collectors::start(&options, recorded.as_ref(), &resource, &configuration, log);
        let by_convention = options.layers.global.semantic_convention == "1.27";
        let instruments = recorded.as_ref();
        let instruments = instruments.map(|it| Instruments::new(&it.meter(), by_convention));
        let tracing = (!queues.is_empty()).then(|| {
            let sampler = match options.sampled() {
                Some(rate) => Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(rate))),
                None => Sampler::AlwaysOn,
            };
            let provider = SdkTracerProvider::builder().with_sampler(sampler);
            let provider = queues
                .into_iter()
                .fold(provider, |it, queue| it.with_span_processor(queue));
            Arc::new(Tracing::new(&provider.build()))
        });
        if instruments.is_none() && tracing.is_none() {
            return None;
        }
        let read = || {
            options
                .exporters
                .prometheus
                .iter()
                .filter(|it| !it.disable_metrics)
        };
        let has_process = read().any(|it| it.process_metrics);
        let page = recorded.filter(|_| read().next().is_some());
        let page =
            page.map(|it| Arc::new(Metrics::new(it, &resource, has_process)) as Arc<dyn Page>);
        Some(Arc::new(OpenTelemetry {
            options: Arc::new(options),
            instruments: instruments.map(Arc::new),
            tracing,
            page,
            configuration: Arc::new(configuration),
        }))
    }

    pub fn pages(&self) -> Pages {
        let read = self.options.exporters.prometheus.iter();
        let read = read.filter(|it| !it.disable_metrics);
        let page = self.page.iter();
        page.flat_map(|page| read.clone().map(move |it| (it.address(), page.clone())))
            .collect()
    }

    /// Ends with the last delivery to the collectors, once the configuration is gone; within some seconds in any case.
    pub fn told(&self) -> impl Future<Output = ()> + Send + use<> {
        let configuration = self.configuration.clone();
        async move {
            configuration.send_replace(());
            let _ =
                tokio::time::timeout(collectors::ENDED_WITHIN * 2, configuration.closed()).await;
        }
    }

    /// Around the router.
    pub fn server(&self, next: NextResponder) -> NextResponder {
        let global = &self.options.layers.global;
        let instruments = self.instruments.clone();
        let instruments = instruments.filter(|_| !global.disable_metrics);
        let is_traced = !global.disable_traces || !global.disable_propagation;
        let tracing = self.tracing.clone().filter(|_| is_traced);
        if instruments.is_none() && tracing.is_none() {
            return next;
        }
        Arc::new(Server {
            options: self.options.clone(),
            instruments,
            tracing,
            nowhere: Answering::new(None, None),
            next,
        })
    }

    /// Around an endpoint.
    pub fn endpoint(&self, endpoint: &Endpoint, next: NextResponder) -> NextResponder {
        if self.skips(endpoint) {
            return next;
        }
        let own = options::own(endpoint.extra.get(NAMESPACE)).global;
        Answering::new(Some(route(&endpoint.endpoint)), own.as_ref()).around(next)
    }

    /// Around the pipe of an endpoint.
    pub fn pipe(&self, endpoint: &Endpoint, next: NextProxy) -> NextProxy {
        let own = options::own(endpoint.extra.get(NAMESPACE)).proxy;
        let options = own.as_ref().unwrap_or(&self.options.layers.proxy);
        let attributes = attributes::of_endpoint(endpoint);
        let is_on = !self.skips(endpoint);
        let instruments = self.instruments.as_ref();
        let instruments = instruments.filter(|_| is_on && !options.disable_metrics);
        let durations = instruments.map(|it| {
            let all = with(&attributes, &options.metrics_static_attributes);
            Durations::new(&it.proxy_duration, all)
        });
        let tracing = self.tracing.as_ref();
        let tracing = tracing.filter(|_| is_on && !options.disable_traces);
        let spans = tracing.map(|tracing| Spans {
            tracing: tracing.clone(),
            name: route(&endpoint.endpoint),
            stage: "proxy",
            attributes: with(&attributes, &options.traces_static_attributes),
            skipped_headers: skipped(options.report_headers, &options.skip_headers),
        });
        staged(durations, spans, next)
    }

    /// Around a backend with all its layers.
    pub fn backend(&self, endpoint: &Endpoint, backend: &Backend, next: NextProxy) -> NextProxy {
        let options = self.of_backend(backend);
        let (metrics, traces) = (&options.metrics, &options.traces);
        let attributes = attributes::of_backend(endpoint, backend);
        let is_on = !self.skips(endpoint);
        let instruments = self.instruments.as_ref();
        let instruments = instruments.filter(|_| is_on && !metrics.disable_stage);
        let durations = instruments.map(|it| {
            let all = with(&attributes, &metrics.static_attributes);
            Durations::new(&it.backend_duration, all)
        });
        let tracing = self.tracing.as_ref();
        let tracing = tracing.filter(|_| is_on && !traces.disable_stage);
        let spans = tracing.map(|tracing| Spans {
            tracing: tracing.clone(),
            name: attributes::pattern(backend),
            stage: "backend",
            attributes: with(&attributes, &traces.static_attributes),
            skipped_headers: skipped(traces.report_headers, &traces.skip_headers),
        });
        staged(durations, spans, next)
    }

    /// Of the exchanges with a backend; `None` where they are not told of.
    pub fn exchanges(&self, endpoint: &Endpoint, backend: &Backend) -> Option<Arc<Exchanges>> {
        let options = self.of_backend(backend);
        let attributes = attributes::of_backend(endpoint, backend);
        let is_on = |detail: &Detail| detail.has_exchanges() && !self.skips(endpoint);
        let instruments = self.instruments.as_ref();
        let measured = instruments.filter(|_| is_on(&options.metrics));
        let measured = measured.map(|instruments| Measured {
            instruments: instruments.clone(),
            attributes: with(&attributes, &options.metrics.static_attributes),
            detail: options.metrics.clone(),
            known: Known::default(),
            readings: Default::default(),
        });
        let traced = self.tracing.as_ref().filter(|_| is_on(&options.traces));
        let traced = traced.map(|tracing| Traced {
            tracing: tracing.clone(),
            attributes: with(&attributes, &options.traces.static_attributes),
            detail: options.traces.clone(),
        });
        let is_told = measured.is_some() || traced.is_some();
        is_told.then(|| {
            Arc::new(Exchanges {
                name: attributes::pattern(backend),
                measured,
                traced,
            })
        })
    }

    fn of_backend(&self, backend: &Backend) -> options::Backend {
        let own = options::own(backend.extra.get(NAMESPACE)).backend;
        own.unwrap_or_else(|| self.options.layers.backend.clone())
    }

    /// Paths may be written as KrakenD's router has them, or as the endpoint does.
    fn skips(&self, endpoint: &Endpoint) -> bool {
        let written = &endpoint.endpoint;
        self.options.skips(written) || self.options.skips(&route(written))
    }
}

/// Whom all of it is about.
fn resource(options: &Options, service: &ServiceConfig) -> Resource {
    let names = [options.service_name.as_str(), &service.name, "KrakenD"];
    let name = names.into_iter().find(|name| !name.is_empty());
    let version = match options.service_version.as_str() {
        "" => gateway_version(service.syntax),
        version => version,
    };
    let environment = Some(&options.deploy_env).filter(|it| !it.is_empty());
    let environment = environment.map(|it| KeyValue::new("deployment.environment", it.to_owned()));
    let own = [
        KeyValue::new("service.name", name.unwrap_or_default().to_owned()),
        KeyValue::new("service.version", version.to_owned()),
    ];
    Resource::builder_empty()
        .with_attributes(own.into_iter().chain(environment))
        .build()
}

/// `None` where nobody wants metrics.
fn recorded(service: &ServiceConfig, options: &Options, resource: &Resource) -> Option<Recorded> {
    let exporters = &options.exporters;
    let is_wanted = exporters.otlp.iter().any(|it| !it.disable_metrics)
        || exporters.prometheus.iter().any(|it| !it.disable_metrics);
    let backends = service.endpoints.iter().map(|it| it.backends.len() + 1);
    let series = 500 + 8 * backends.sum::<usize>();
    is_wanted.then(|| Recorded::new(resource.clone(), series))
}

fn with(own: &[KeyValue], authors: &[Attribute]) -> Vec<KeyValue> {
    let own = own.iter().cloned();
    own.chain(attributes::authors(authors)).collect()
}

fn skipped(are_reported: bool, skipped: &[String]) -> Option<Vec<String>> {
    are_reported.then(|| skipped.to_vec())
}

fn staged(durations: Option<Durations>, spans: Option<Spans>, next: NextProxy) -> NextProxy {
    match durations.is_none() && spans.is_none() {
        true => next,
        false => Arc::new(Stage {
            durations,
            spans,
            next,
        }),
    }
}
