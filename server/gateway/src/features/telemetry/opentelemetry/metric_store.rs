//! The metrics that the SDK has recorded, which both the Prometheus page and the OTLP exporters read.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::HeaderValue;
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Meter, MeterProvider as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::metrics::data::{AggregatedMetrics, Metric, MetricData, ResourceMetrics};
use opentelemetry_sdk::metrics::reader::MetricReader;
use opentelemetry_sdk::metrics::{
    Instrument, InstrumentKind, ManualReader, Pipeline, SdkMeterProvider, Stream, Temporality,
};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use crate::features::telemetry::metrics_page::MetricsPage;
use crate::features::telemetry::process::ProcessCollector;

pub const SCOPE: &str = "io.krakend.krakend-otel";

/// The SDK's meter provider and its reader. Clones share the same metrics.
#[derive(Clone, Debug)]
pub struct MetricStore {
    provider: SdkMeterProvider,
    reader: SharedMetricReader,
}

/// A single reader that all exporters share, so that no measurement is recorded twice.
#[derive(Clone, Debug)]
struct SharedMetricReader(Arc<ManualReader>);

impl MetricReader for SharedMetricReader {
    fn register_pipeline(&self, pipeline: Weak<Pipeline>) {
        self.0.register_pipeline(pipeline);
    }

    fn collect(&self, metrics: &mut ResourceMetrics) -> OTelSdkResult {
        self.0.collect(metrics)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.0.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.0.shutdown_with_timeout(timeout)
    }

    fn temporality(&self, kind: InstrumentKind) -> Temporality {
        self.0.temporality(kind)
    }
}

impl MetricStore {
    /// Allows up to `max_series` series for each instrument. The SDK merges any further ones into an overflow series.
    pub fn new(resource: Resource, max_series: usize) -> Self {
        let reader = SharedMetricReader(Arc::new(ManualReader::default()));
        let limit = move |_: &Instrument| {
            let stream = Stream::builder().with_cardinality_limit(max_series);
            stream.build().ok()
        };
        let provider = SdkMeterProvider::builder()
            .with_resource(resource)
            .with_reader(reader.clone())
            .with_view(limit)
            .build();
        MetricStore { provider, reader }
    }

    pub fn meter(&self) -> Meter {
        self.provider.meter(SCOPE)
    }

    pub fn snapshot(&self) -> ResourceMetrics {
        let mut metrics = ResourceMetrics::default();
        // Collecting fails only after the provider has shut down, and `self` keeps the provider alive.
        let _ = self.reader.collect(&mut metrics);
        metrics
    }
}

impl Collector for MetricStore {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let all = self.snapshot();
        let metrics = all.scope_metrics().flat_map(|scope| scope.metrics());
        for metric in metrics {
            let (kind, name) = prometheus_type_and_name(metric);
            let metric_encoder =
                encoder.encode_descriptor(&name, metric.description(), None, kind)?;
            match metric.data() {
                AggregatedMetrics::F64(data) => encode_data(data, metric_encoder, |value| value)?,
                AggregatedMetrics::U64(data) => {
                    encode_data(data, metric_encoder, |value| value as f64)?
                }
                AggregatedMetrics::I64(data) => {
                    encode_data(data, metric_encoder, |value| value as f64)?
                }
            }
        }
        Ok(())
    }
}

fn encode_data<T: Copy>(
    data: &MetricData<T>,
    mut metric_encoder: MetricEncoder<'_>,
    to_f64: fn(T) -> f64,
) -> fmt::Result {
    match data {
        MetricData::Sum(sum) => {
            for point in sum.data_points() {
                let labels = labels(point.attributes());
                let value = to_f64(point.value());
                metric_encoder
                    .encode_family(&labels)?
                    .encode_counter::<NoLabelSet, _, f64>(&value, None)?;
            }
        }
        MetricData::Histogram(histogram) => {
            for point in histogram.data_points() {
                let labels = labels(point.attributes());
                let bounds = point.bounds().chain([f64::INFINITY]);
                let buckets: Vec<_> = bounds.zip(point.bucket_counts()).collect();
                let sum = to_f64(point.sum());
                metric_encoder
                    .encode_family(&labels)?
                    .encode_histogram::<NoLabelSet>(sum, point.count(), &buckets, None)?;
            }
        }
        // None of the gateway's instruments produces these types.
        MetricData::Gauge(_) | MetricData::ExponentialHistogram(_) => {}
    }
    Ok(())
}

/// Returns a metric's Prometheus type and name, including the unit suffix.
fn prometheus_type_and_name(metric: &Metric) -> (MetricType, String) {
    let unit = match metric.unit() {
        "s" => "_seconds",
        "By" => "_bytes",
        _ => "",
    };
    let is_sum = matches!(
        metric.data(),
        AggregatedMetrics::F64(MetricData::Sum(_)) | AggregatedMetrics::U64(MetricData::Sum(_))
    );
    let kind = if is_sum {
        MetricType::Counter
    } else {
        MetricType::Histogram
    };
    (kind, format!("{}{unit}", sanitize_name(metric.name())))
}

fn sanitize_name(name: &str) -> String {
    let letter = |letter: char| {
        if letter.is_ascii_alphanumeric() {
            letter
        } else {
            '_'
        }
    };
    name.chars().map(letter).collect()
}

/// Converts attributes into sorted Prometheus labels, including those of the instrumentation scope.
fn labels<'a>(attributes: impl Iterator<Item = &'a KeyValue>) -> Vec<(String, String)> {
    let pairs = attributes.map(|it| (sanitize_name(it.key.as_str()), it.value.to_string()));
    let mut labels: Vec<_> = pairs.chain(scope_labels()).collect();
    labels.sort_unstable();
    labels
}

fn scope_labels() -> [(String, String); 2] {
    let scope_labels = [("otel_scope_name", SCOPE), ("otel_scope_version", "")];
    scope_labels.map(|(name, value)| (name.to_owned(), value.to_owned()))
}

/// The `/metrics` page that Prometheus scrapes.
pub struct PrometheusPage(Registry);

impl PrometheusPage {
    pub fn new(store: MetricStore, resource: &Resource, has_process_metrics: bool) -> Self {
        let mut registry = Registry::default();
        let target = resource
            .iter()
            .map(|(key, value)| (sanitize_name(key.as_str()), value.to_string()));
        let mut target: Vec<_> = target.collect();
        target.sort_unstable();
        registry.register("target", "Target metadata", Info::new(target));
        let scope = Info::new(scope_labels().to_vec());
        registry.register("otel_scope", "Instrumentation Scope metadata", scope);
        if has_process_metrics {
            registry.register_collector(Box::new(ProcessCollector));
        }
        registry.register_collector(Box::new(store));
        PrometheusPage(registry)
    }
}

impl MetricsPage for PrometheusPage {
    fn path(&self) -> &'static str {
        "/metrics"
    }

    fn render(&self) -> (HeaderValue, String) {
        let mut text = String::with_capacity(16 * 1024);
        // Writing to a String cannot fail.
        let _ = prometheus_client::encoding::text::encode(&mut text, &self.0);
        let content_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
        (HeaderValue::from_static(content_type), text)
    }
}
