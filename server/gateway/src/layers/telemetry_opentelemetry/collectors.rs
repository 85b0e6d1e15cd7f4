//! Sends metrics and spans to the collectors that a configuration names, beside the requests.
//!
//! A collector that is slow or away costs memory up to a bound, and never a request. When its configuration is replaced it gets
//! what is left, for a few seconds.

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
use super::options::{Collector, Options};
use super::post::Post;
use super::recorded::Recorded;
use crate::layers::Log;
use crate::layers::telemetry_logging::Level;

/// Spans that may wait for a collector, and those that it gets at a time, as with KrakenD.
const MAX_WAITING: usize = 2_048;
const MAX_AT_ONCE: usize = 512;
const GATHERED_FOR: Duration = Duration::from_secs(5);
/// For one delivery, with its repetitions.
const SENT_WITHIN: Duration = Duration::from_secs(10);
/// For everything that is left when a configuration ends.
pub const ENDED_WITHIN: Duration = Duration::from_secs(5);

const METRICS: u8 = 1;
const SPANS: u8 = 2;

/// What sends to a collector. The builders for metrics and for spans are alike, and have no trait in common.
macro_rules! exporter {
    ($kind:ident, $collector:ident, $path:literal) => {
        match $collector.use_http {
            true => $kind::builder()
                .with_http()
                .with_http_client(Post::default())
                .with_protocol(Protocol::HttpBinary)
                .with_endpoint($collector.address() + $path)
                .with_timeout(SENT_WITHIN)
                .with_retry_policy(retry_policy())
                .build(),
            false => $kind::builder()
                .with_tonic()
                .with_endpoint($collector.address())
                .with_timeout(SENT_WITHIN)
                .with_retry_policy(retry_policy())
                .build(),
        }
    };
}

/// How a collector does. One outage is one line in the log.
struct Health {
    name: String,
    address: String,
    log: Arc<Log>,
    /// What it does not take.
    refused: AtomicU8,
}

impl Health {
    fn new(collector: &Collector, log: &Arc<Log>) -> Arc<Self> {
        Arc::new(Health {
            name: collector.name.clone(),
            address: collector.address(),
            log: log.clone(),
            refused: AtomicU8::new(0),
        })
    }

    fn is_bad(&self, what: u8, why: impl Display) {
        if self.refused.fetch_or(what, Ordering::Relaxed) == 0 {
            self.log.warning(format_args!(
                "[SERVICE: OpenTelemetry] the collector {:?} at {} is not accepting all data, and the rest is dropped: {why}",
                self.name, self.address
            ));
        }
    }

    fn is_good(&self, what: u8) {
        if self.refused.fetch_and(!what, Ordering::Relaxed) == what {
            self.log.write(
                Level::Info,
                format_args!(
                    "[SERVICE: OpenTelemetry] the collector {:?} at {} is accepting all data again",
                    self.name, self.address
                ),
            );
        }
    }

    fn heard(&self, what: u8, sent: Result<(), ExportError>) {
        match sent {
            Ok(()) => self.is_good(what),
            Err(error) => self.is_bad(what, error),
        }
    }
}

/// Begins to send to every collector. Gives the queues of those that want spans.
pub fn start(
    options: &Options,
    recorded: Option<&Recorded>,
    resource: &Resource,
    configuration: &watch::Sender<()>,
    log: &Arc<Log>,
) -> Vec<Queue> {
    let mut queues = Vec::new();
    // Without a runtime nobody could send anything.
    let can_send = Handle::try_current().is_ok();
    for collector in options.exporters.otlp.iter().filter(|_| can_send) {
        let health = Health::new(collector, log);
        let wanted = recorded.filter(|_| !collector.disable_metrics);
        let metrics = wanted.map(|recorded| {
            let (period, ended) = (options.period(collector), configuration.subscribe());
            send_metrics(collector, period, recorded.clone(), ended, health.clone())
        });
        let spans = (!collector.disable_traces)
            .then(|| send_spans(collector, resource, configuration.subscribe(), &health));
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
            health.is_bad(METRICS | SPANS, error);
        }
    }
    queues
}

/// Sends what is recorded in each period until `configuration` ends, and once more then.
fn send_metrics(
    collector: &Collector,
    period: Duration,
    recorded: Recorded,
    mut configuration: watch::Receiver<()>,
    health: Arc<Health>,
) -> Result<(), ExporterBuildError> {
    let exporter = exporter!(MetricExporter, collector, "/v1/metrics")?;
    let watcher = ExportWatcher::new();
    tokio::spawn(async move {
        loop {
            let is_over = timeout(period, configuration.changed()).await.is_ok();
            let metrics = recorded.read();
            if metrics.scope_metrics().next().is_some() {
                let within = if is_over { ENDED_WITHIN } else { SENT_WITHIN };
                let sent = watcher.run(exporter.export(&metrics), within).await;
                health.heard(METRICS, sent);
            }
            if is_over {
                return;
            }
        }
    });
    Ok(())
}

/// Spans on their way to a collector.
#[derive(Debug)]
pub struct Queue {
    spans: mpsc::Sender<SpanData>,
    lost: Arc<AtomicU64>,
}

impl SpanProcessor for Queue {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if span.span_context.is_sampled() && self.spans.try_send(span).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    /// The queue ends with the last span that might come.
    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

/// What the collector's task has.
struct Sender {
    spans: mpsc::Receiver<SpanData>,
    lost: Arc<AtomicU64>,
    exporter: SpanExporter,
    watcher: ExportWatcher,
    health: Arc<Health>,
    /// Says that there may be something left to send.
    _configuration: watch::Receiver<()>,
}

fn send_spans(
    collector: &Collector,
    resource: &Resource,
    configuration: watch::Receiver<()>,
    health: &Arc<Health>,
) -> Result<Queue, ExporterBuildError> {
    let mut exporter = exporter!(SpanExporter, collector, "/v1/traces")?;
    exporter.set_resource(resource);
    let (spans, waiting) = mpsc::channel(MAX_WAITING);
    let lost = Arc::<AtomicU64>::default();
    let sender = Sender {
        spans: waiting,
        lost: lost.clone(),
        exporter,
        watcher: ExportWatcher::new(),
        health: health.clone(),
        _configuration: configuration,
    };
    tokio::spawn(sender.run());
    Ok(Queue { spans, lost })
}

impl Sender {
    async fn run(mut self) {
        let mut last = Vec::new();
        while !self.spans.is_closed() {
            last = self.gather(Instant::now() + GATHERED_FOR).await;
            if !self.spans.is_closed() {
                self.send(std::mem::take(&mut last)).await;
            }
        }
        let rest = async {
            self.send(last).await;
            while !self.spans.is_empty() {
                let batch = self.gather(Instant::now()).await;
                self.send(batch).await;
            }
        };
        let told = timeout(ENDED_WITHIN, rest).await;
        if told.is_err() {
            self.health.is_bad(SPANS, ExportError::Timeout);
        }
    }

    /// As many as go at once, or those that came until then.
    async fn gather(&mut self, until: Instant) -> Vec<SpanData> {
        let mut batch = Vec::new();
        while batch.len() < MAX_AT_ONCE {
            let free = MAX_AT_ONCE - batch.len();
            match timeout_at(until, self.spans.recv_many(&mut batch, free)).await {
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
        let sent = self.watcher.run(export, SENT_WITHIN).await;
        match self.lost.swap(0, Ordering::Relaxed) {
            0 => self.health.heard(SPANS, sent),
            lost => self.health.is_bad(
                SPANS,
                format_args!("{lost} spans did not fit into its queue"),
            ),
        }
    }
}
