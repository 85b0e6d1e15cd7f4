//! Records the duration and outcome of calls to an endpoint's pipe and to each of its backends.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use opentelemetry::metrics::{BoundHistogram, Histogram};
use opentelemetry::trace::{FutureExt as _, SpanKind, TraceContextExt as _};
use opentelemetry::{Context, KeyValue};

use super::attributes::{self, STAGE, STATUS};
use super::trace::RequestTracer;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::upstream::client::{BackendCallError, error_message};

/// Instruments one stage (a pipe or a backend) with metrics, traces or both.
pub struct StageTelemetryLayer {
    pub durations: Option<StageDurations>,
    pub spans: Option<StageSpans>,
    pub next: NextProxy,
}

pub struct StageDurations {
    histogram: Histogram<f64>,
    attributes: Vec<KeyValue>,
    /// One series for each combination of outcome flags, bound on first use.
    series_by_outcome: [OnceLock<BoundHistogram<f64>>; 8],
}

pub struct StageSpans {
    pub tracing: Arc<RequestTracer>,
    pub name: String,
    pub stage: &'static str,
    pub attributes: Vec<KeyValue>,
    /// The headers to omit from spans, or `None` if no headers are reported at all.
    pub skipped_headers: Option<Vec<String>>,
}

#[derive(Clone, Copy)]
struct ProxyStageOutcome {
    is_complete: bool,
    is_error: bool,
    is_canceled: bool,
}

impl ProxyStageOutcome {
    /// A call without a result was cancelled by its client.
    fn from_result(result: Option<&Result<ProxyResponse, BackendCallError>>) -> Self {
        ProxyStageOutcome {
            is_complete: matches!(result, Some(Ok(response)) if response.is_complete),
            is_error: match result {
                Some(Ok(response)) => !response.errors.is_empty(),
                Some(Err(_)) => true,
                None => false,
            },
            is_canceled: result.is_none(),
        }
    }
}

impl StageDurations {
    pub fn new(histogram: &Histogram<f64>, attributes: Vec<KeyValue>) -> Self {
        StageDurations {
            histogram: histogram.clone(),
            attributes,
            series_by_outcome: Default::default(),
        }
    }

    fn record(&self, seconds: f64, outcome: ProxyStageOutcome) {
        let flags = [outcome.is_complete, outcome.is_error, outcome.is_canceled];
        let index = flags
            .iter()
            .fold(0, |index, flag| index * 2 + usize::from(*flag));
        let series = self.series_by_outcome[index].get_or_init(|| {
            let outcome_attributes = [
                KeyValue::new("complete", outcome.is_complete),
                KeyValue::new("error", outcome.is_error),
                KeyValue::new("canceled", outcome.is_canceled),
            ];
            let all = self.attributes.iter().cloned().chain(outcome_attributes);
            self.histogram.bind(&attributes::normalize(all))
        });
        series.record(seconds);
    }
}

impl StageSpans {
    fn start(&self, request: &ProxyRequest) -> Context {
        let attributes = || {
            let skipped = self.skipped_headers.as_ref();
            let headers = skipped.map(|it| attributes::headers("request", &request.headers, it));
            let base = self.attributes.iter().cloned();
            base.chain([KeyValue::new(STAGE, self.stage)])
                .chain(headers.into_iter().flatten())
                .collect()
        };
        let parent = Context::current();
        self.tracing
            .start(self.name.clone(), SpanKind::Internal, &parent, attributes)
    }

    fn end(&self, context: &Context, result: Option<&Result<ProxyResponse, BackendCallError>>) {
        let span = context.span();
        if !span.is_recording() {
            return;
        }
        let error = match result {
            Some(Ok(response)) if response.errors.is_empty() => None,
            Some(Ok(response)) => {
                let errors: Vec<_> = response.errors.iter().map(error_message).collect();
                Some(errors.join("\n"))
            }
            Some(Err(error)) => Some(error_message(error)),
            None => None,
        };
        if let Some(error) = error {
            span.set_attributes([
                KeyValue::new("error", error),
                KeyValue::new(STATUS, 500_i64),
            ]);
        } else if let Some(Ok(response)) = result {
            // A decoded response has no status in KrakenD, so 0 is reported.
            let status = match response.body {
                Some(_) => i64::from(response.status.as_u16()),
                None => 0,
            };
            span.set_attribute(KeyValue::new(STATUS, status));
            if let Some(skipped) = &self.skipped_headers {
                span.set_attributes(attributes::headers("response", &response.headers, skipped));
            }
        } else {
            span.set_attributes([
                KeyValue::new("canceled", true),
                KeyValue::new(STATUS, 500_i64),
            ]);
        }
        span.set_attribute(KeyValue::new(
            "complete",
            ProxyStageOutcome::from_result(result).is_complete,
        ));
        span.end();
    }
}

/// Records a call when it completes, or as cancelled if it is dropped earlier.
struct StageCallGuard<'s> {
    stage: &'s StageTelemetryLayer,
    started: Instant,
    context: Option<Context>,
    is_finished: bool,
}

impl StageCallGuard<'_> {
    fn end(&mut self, result: Option<&Result<ProxyResponse, BackendCallError>>) {
        self.is_finished = true;
        if let Some(durations) = &self.stage.durations {
            durations.record(
                self.started.elapsed().as_secs_f64(),
                ProxyStageOutcome::from_result(result),
            );
        }
        if let (Some(spans), Some(context)) = (&self.stage.spans, &self.context) {
            spans.end(context, result);
        }
    }
}

impl Drop for StageCallGuard<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            self.end(None);
        }
    }
}

impl StageTelemetryLayer {
    async fn run(&self, request: Box<ProxyRequest>) -> Result<ProxyResponse, BackendCallError> {
        let mut guard = StageCallGuard {
            stage: self,
            context: self.spans.as_ref().map(|spans| spans.start(&request)),
            started: Instant::now(),
            is_finished: false,
        };
        let call = self.next.call(request);
        let result = match guard.context.clone() {
            Some(context) => call.with_context(context).await,
            None => call.await,
        };
        guard.end(Some(&result));
        result
    }
}

impl Proxy for StageTelemetryLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.run(request).boxed()
    }
}
