//! Exports metrics and spans to the configured collectors in the background.
//!
//! A slow or unreachable collector costs a bounded amount of memory and never affects a request. When the configuration is
//! replaced, the remaining data is flushed for up to a few seconds.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use opentelemetry::Context;
use opentelemetry_otlp::{
    ExporterBuildError, MetricExporter, Protocol, SpanExporter, WithExportConfig as _,
    WithHttpConfig as _, WithTonicConfig as _,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::metrics::exporter::PushMetricExporter as _;
use opentelemetry_sdk::trace::{Span, SpanData, SpanExporter as _, SpanProcessor};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::export::{ExportError, ExportWatcher, retry_policy};
use super::metric_store::MetricStore;
use super::options::{CollectorOptions, OtelOptions};
use super::otlp_http::OtlpHttpClient;
use crate::layers::GatewayLog;
use crate::layers::telemetry::logging::LogLevel;

/// The queue size for each collector and the batch size are the same as in KrakenD.
const MAX_QUEUED_SPANS: usize = 2_048;
const MAX_BATCH_SPANS: usize = 512;
const BATCH_DELAY: Duration = Duration::from_secs(5);
/// The timeout for one export, including its retries.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for flushing the remaining data when a configuration is dropped.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

const METRICS: u8 = 1;
const SPANS: u8 = 2;

/// Builds the exporter for a collector. This is a macro because the builders for metrics and spans have the same methods but no
/// common trait.
macro_rules! exporter {
    ($kind:ident, $collector:ident, $path:literal) => {
        if $collector.use_http {
            $kind::builder()
                .with_http()
                .with_http_client(OtlpHttpClient::default())
                .with_protocol(Protocol::HttpBinary)
                .with_endpoint($collector.address() + $path)
                .with_timeout(EXPORT_TIMEOUT)
                .with_retry_policy(retry_policy())
                .build()
        } else {
            $kind::builder()
                .with_tonic()
                .with_endpoint($collector.address())
                .with_timeout(EXPORT_TIMEOUT)
                .with_retry_policy(retry_policy())
                .build()
        }
    };
}

/// Tracks whether a collector accepts exports, so that each outage is logged only once.
struct CollectorHealth {
    name: String,
    address: String,
    log: Arc<GatewayLog>,
    /// A bit mask of the signals (`METRICS`, `SPANS`) whose export is failing.
    failing_signals: AtomicU8,
}

impl CollectorHealth {
    fn new(collector: &CollectorOptions, log: &Arc<GatewayLog>) -> Arc<Self> {
        Arc::new(CollectorHealth {
            name: collector.name.clone(),
            address: collector.address(),
            log: log.clone(),
            failing_signals: AtomicU8::new(0),
        })
    }

    fn record_failure(&self, signals: u8, reason: impl Display) {
        if self.failing_signals.fetch_or(signals, Ordering::Relaxed) == 0 {
            self.log.warning(format_args!(
                "[SERVICE: OpenTelemetry] the collector {:?} at {} is not accepting all data, and the rest is dropped: {reason}",
                self.name, self.address
            ));
        }
    }

    fn record_success(&self, signals: u8) {
        if self.failing_signals.fetch_and(!signals, Ordering::Relaxed) == signals {
            self.log.write(
                LogLevel::Info,
                format_args!(
                    "[SERVICE: OpenTelemetry] the collector {:?} at {} is accepting all data again",
                    self.name, self.address
                ),
            );
        }
    }

    fn record_result(&self, signals: u8, result: Result<(), ExportError>) {
        match result {
            Ok(()) => self.record_success(signals),
            Err(error) => self.record_failure(signals, error),
        }
    }
}

/// Starts the export tasks for every collector. Returns the span queues of the collectors that have traces enabled.
pub fn start(
    options: &OtelOptions,
    store: Option<&MetricStore>,
    resource: &Resource,
    shutdown: &watch::Sender<()>,
    log: &Arc<GatewayLog>,
) -> Vec<SpanQueue> {
    let mut queues = Vec::new();
    // The export tasks cannot be spawned without a Tokio runtime.
    let can_send = Handle::try_current().is_ok();
    for collector in options.exporters.otlp.iter().filter(|_| can_send) {
        let health = CollectorHealth::new(collector, log);
        let exported = store.filter(|_| !collector.disable_metrics);
        let metrics = exported.map(|store| {
            let (period, receiver) = (options.reporting_period(collector), shutdown.subscribe());
            spawn_metric_export(collector, period, store.clone(), receiver, health.clone())
        });
        let spans = (!collector.disable_traces)
            .then(|| spawn_span_export(collector, resource, shutdown.subscribe(), &health));
        let failed = metrics.and_then(Result::err);
        let failed = match spans {
            Some(Ok(queue)) => {
                queues.push(queue);
                failed
            }
            Some(Err(error)) => Some(error),
            None => failed,
        };
        if let Some(error) = failed {
            health.record_failure(METRICS | SPANS, error);
        }
    }
    queues
}

/// Exports the recorded metrics once per `period`, and a final time when `shutdown` is signalled.
fn spawn_metric_export(
    collector: &CollectorOptions,
    period: Duration,
    store: MetricStore,
    mut shutdown: watch::Receiver<()>,
    health: Arc<CollectorHealth>,
) -> Result<(), ExporterBuildError> {
    let exporter = exporter!(MetricExporter, collector, "/v1/metrics")?;
    let watcher = ExportWatcher::new();
    tokio::spawn(async move {
        loop {
            let is_shutting_down = timeout(period, shutdown.changed()).await.is_ok();
            let metrics = store.snapshot();
            if metrics.scope_metrics().next().is_some() {
                let export_timeout = if is_shutting_down {
                    SHUTDOWN_TIMEOUT
                } else {
                    EXPORT_TIMEOUT
                };
                let result = watcher.run(exporter.export(&metrics), export_timeout).await;
                health.record_result(METRICS, result);
            }
            if is_shutting_down {
                return;
            }
        }
    });
    Ok(())
}

/// A bounded queue of spans that wait to be exported to one collector.
#[derive(Debug)]
pub struct SpanQueue {
    spans: mpsc::Sender<SpanData>,
    dropped: Arc<AtomicU64>,
}

impl SpanProcessor for SpanQueue {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if span.span_context.is_sampled() && self.spans.try_send(span).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    /// Nothing needs to be done here: the queue closes by itself once no more spans can arrive.
    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

/// The background task that exports one collector's spans in batches.
struct SpanExportTask {
    spans: mpsc::Receiver<SpanData>,
    dropped: Arc<AtomicU64>,
    exporter: SpanExporter,
    watcher: ExportWatcher,
    health: Arc<CollectorHealth>,
    /// Held until the task ends, so that shutdown waits for the remaining spans.
    _shutdown: watch::Receiver<()>,
}

fn spawn_span_export(
    collector: &CollectorOptions,
    resource: &Resource,
    shutdown: watch::Receiver<()>,
    health: &Arc<CollectorHealth>,
) -> Result<SpanQueue, ExporterBuildError> {
    let mut exporter = exporter!(SpanExporter, collector, "/v1/traces")?;
    exporter.set_resource(resource);
    let (spans, receiver) = mpsc::channel(MAX_QUEUED_SPANS);
    let dropped = Arc::<AtomicU64>::default();
    let task = SpanExportTask {
        spans: receiver,
        dropped: dropped.clone(),
        exporter,
        watcher: ExportWatcher::new(),
        health: health.clone(),
        _shutdown: shutdown,
    };
    tokio::spawn(task.run());
    Ok(SpanQueue { spans, dropped })
}

impl SpanExportTask {
    async fn run(mut self) {
        let mut last = Vec::new();
        while !self.spans.is_closed() {
            last = self.next_batch(Instant::now() + BATCH_DELAY).await;
            if !self.spans.is_closed() {
                self.send(std::mem::take(&mut last)).await;
            }
        }
        let drain = async {
            self.send(last).await;
            while !self.spans.is_empty() {
                let batch = self.next_batch(Instant::now()).await;
                self.send(batch).await;
            }
        };
        let drained = timeout(SHUTDOWN_TIMEOUT, drain).await;
        if drained.is_err() {
            self.health.record_failure(SPANS, ExportError::Timeout);
        }
    }

    /// Collects spans until the batch is full or the deadline has passed.
    async fn next_batch(&mut self, deadline: Instant) -> Vec<SpanData> {
        let mut batch = Vec::new();
        while batch.len() < MAX_BATCH_SPANS {
            let free = MAX_BATCH_SPANS - batch.len();
            match timeout_at(deadline, self.spans.recv_many(&mut batch, free)).await {
                Ok(1..) => {}
                Ok(0) | Err(_) => break,
            }
        }
        batch
    }

    async fn send(&self, batch: Vec<SpanData>) {
        if batch.is_empty() {
            return;
        }
        let export = self.exporter.export(batch);
        let result = self.watcher.run(export, EXPORT_TIMEOUT).await;
        match self.dropped.swap(0, Ordering::Relaxed) {
            0 => self.health.record_result(SPANS, result),
            dropped => self.health.record_failure(
                SPANS,
                format_args!("{dropped} spans did not fit into its queue"),
            ),
        }
    }
}
