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

use super::environment::{OtelEnvironment, Signal};
use super::export::{ExportError, ExportWatcher, retry_policy};
use super::metric_store::MetricStore;
use super::options::{CollectorOptions, OtelOptions};
use super::otlp_grpc;
use super::otlp_http::OtlpHttpClient;
use crate::features::GatewayLog;
use crate::features::telemetry::logging::LogLevel;

/// The defaults of the `OTEL_BSP_*` variables.
const MAX_QUEUED_SPANS: usize = 2_048;
const MAX_BATCH_SPANS: usize = 512;
const BATCH_DELAY: Duration = Duration::from_secs(5);
/// The default timeout for one export, including its retries.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for flushing the remaining data when a configuration is dropped.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

const METRICS: u8 = 1;
const SPANS: u8 = 2;

#[derive(Debug, thiserror::Error)]
enum ExporterSetupError {
    #[error("its address is not a URL")]
    Address(#[from] tonic::transport::Error),
    #[error(transparent)]
    Exporter(#[from] ExporterBuildError),
}

/// Builds the exporter for a collector. This is a macro because the builders for metrics and spans have the same methods but no
/// common trait.
macro_rules! exporter {
    ($kind:ident, $target:ident, $timeout:ident) => {
        if $target.uses_http {
            $kind::builder()
                .with_http()
                .with_http_client(OtlpHttpClient::new(&$target.transport))
                .with_protocol(Protocol::HttpBinary)
                .with_endpoint($target.url)
                .with_timeout($timeout)
                .with_retry_policy(retry_policy())
                .build()
        } else {
            $kind::builder()
                .with_tonic()
                .with_channel(otlp_grpc::channel(&$target, $timeout)?)
                .with_timeout($timeout)
                .with_retry_policy(retry_policy())
                .build()
        }
    };
}

/// The shared settings of one configuration's export tasks.
pub struct CollectorContext<'c> {
    pub options: &'c OtelOptions,
    pub environment: &'c OtelEnvironment,
    pub resource: &'c Resource,
    pub shutdown: &'c watch::Sender<()>,
    pub log: &'c Arc<GatewayLog>,
}

impl CollectorContext<'_> {
    fn export_timeout(&self, signal: Signal) -> Duration {
        self.environment
            .export_timeout(signal)
            .unwrap_or(EXPORT_TIMEOUT)
    }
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
    fn new(collector: &CollectorOptions, context: &CollectorContext<'_>) -> Arc<Self> {
        let url = collector.target(Signal::Traces, context.environment).url;
        Arc::new(CollectorHealth {
            name: collector.name.clone(),
            address: crate::base::backend_labels::host_label(
                url.trim_end_matches(Signal::Traces.path()),
            ),
            log: context.log.clone(),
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
pub fn start(context: &CollectorContext<'_>, store: Option<&MetricStore>) -> Vec<SpanQueue> {
    let mut queues = Vec::new();
    // The export tasks cannot be spawned without a Tokio runtime.
    let can_send = Handle::try_current().is_ok();
    for collector in context.options.exporters.otlp.iter().filter(|_| can_send) {
        let health = CollectorHealth::new(collector, context);
        let exported = store.filter(|_| !collector.disable_metrics);
        let metrics = exported
            .map(|store| spawn_metric_export(collector, context, store.clone(), health.clone()));
        let spans =
            (!collector.disable_traces).then(|| spawn_span_export(collector, context, &health));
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

/// Exports the recorded metrics periodically, and a final time at shutdown.
fn spawn_metric_export(
    collector: &CollectorOptions,
    context: &CollectorContext<'_>,
    store: MetricStore,
    health: Arc<CollectorHealth>,
) -> Result<(), ExporterSetupError> {
    let default_period = context
        .environment
        .milliseconds("OTEL_METRIC_EXPORT_INTERVAL");
    let period = context.options.reporting_period(collector, default_period);
    let usual_timeout = context.export_timeout(Signal::Metrics);
    let target = collector.target(Signal::Metrics, context.environment);
    let exporter = exporter!(MetricExporter, target, usual_timeout)?;
    let mut shutdown = context.shutdown.subscribe();
    let watcher = ExportWatcher::new();
    tokio::spawn(async move {
        loop {
            let is_shutting_down = timeout(period, shutdown.changed()).await.is_ok();
            let metrics = store.snapshot();
            if metrics.scope_metrics().next().is_some() {
                let export_timeout = if is_shutting_down {
                    SHUTDOWN_TIMEOUT
                } else {
                    usual_timeout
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
    export_timeout: Duration,
    batch_delay: Duration,
    max_batch_spans: usize,
    watcher: ExportWatcher,
    health: Arc<CollectorHealth>,
    /// Held until the task ends, so that shutdown waits for the remaining spans.
    _shutdown: watch::Receiver<()>,
}

fn spawn_span_export(
    collector: &CollectorOptions,
    context: &CollectorContext<'_>,
    health: &Arc<CollectorHealth>,
) -> Result<SpanQueue, ExporterSetupError> {
    let environment = context.environment;
    let export_timeout = context.export_timeout(Signal::Traces);
    let target = collector.target(Signal::Traces, environment);
    let mut exporter = exporter!(SpanExporter, target, export_timeout)?;
    exporter.set_resource(context.resource);
    let queue_size = environment.positive_number("OTEL_BSP_MAX_QUEUE_SIZE");
    let batch_size = environment.positive_number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE");
    let batch_delay = environment.milliseconds("OTEL_BSP_SCHEDULE_DELAY");
    let (spans, receiver) = mpsc::channel(queue_size.unwrap_or(MAX_QUEUED_SPANS));
    let dropped = Arc::<AtomicU64>::default();
    let task = SpanExportTask {
        spans: receiver,
        dropped: dropped.clone(),
        exporter,
        export_timeout,
        batch_delay: batch_delay.unwrap_or(BATCH_DELAY),
        max_batch_spans: batch_size.unwrap_or(MAX_BATCH_SPANS),
        watcher: ExportWatcher::new(),
        health: health.clone(),
        _shutdown: context.shutdown.subscribe(),
    };
    tokio::spawn(task.run());
    Ok(SpanQueue { spans, dropped })
}

impl SpanExportTask {
    async fn run(mut self) {
        let mut last = Vec::new();
        while !self.spans.is_closed() {
            last = self.next_batch(Instant::now() + self.batch_delay).await;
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
        while batch.len() < self.max_batch_spans {
            let free = self.max_batch_spans - batch.len();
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
        let result = self.watcher.run(export, self.export_timeout).await;
        match self.dropped.swap(0, Ordering::Relaxed) {
            0 => self.health.record_result(SPANS, result),
            dropped => self.health.record_failure(
                SPANS,
                format_args!("{dropped} spans did not fit into its queue"),
            ),
        }
    }
}
