//! The pipe of an endpoint and each of its backends: how long they took, and how they ended.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use opentelemetry::metrics::{BoundHistogram, Histogram};
use opentelemetry::trace::{FutureExt as _, SpanKind, TraceContextExt as _};
use opentelemetry::{Context, KeyValue};

use super::attributes::{self, STAGE, STATUS};
use super::trace::Tracing;
use crate::engine::{Answer, CallError, NextProxy, Proxy, Request, told};

/// A step that is told of, in metrics, in traces, or in both.
pub struct Stage {
    pub durations: Option<Durations>,
    pub spans: Option<Spans>,
    pub next: NextProxy,
}

pub struct Durations {
    histogram: Histogram<f64>,
    attributes: Vec<KeyValue>,
    /// By how calls ended, once one did so.
    ends: [OnceLock<BoundHistogram<f64>>; 8],
}

pub struct Spans {
    pub tracing: Arc<Tracing>,
    pub name: String,
    pub stage: &'static str,
    pub attributes: Vec<KeyValue>,
    /// The headers that are not reported; `None` where none are.
    pub skipped_headers: Option<Vec<String>>,
}

#[derive(Clone, Copy)]
struct End {
    is_complete: bool,
    is_error: bool,
    is_canceled: bool,
}

impl End {
    /// A call without a result was given up by its client.
    fn of(result: Option<&Result<Answer, CallError>>) -> Self {
        End {
            is_complete: matches!(result, Some(Ok(answer)) if answer.is_complete),
            is_error: match result {
                Some(Ok(answer)) => !answer.errors.is_empty(),
                Some(Err(_)) => true,
                None => false,
            },
            is_canceled: result.is_none(),
        }
    }
}

impl Durations {
    pub fn new(histogram: &Histogram<f64>, attributes: Vec<KeyValue>) -> Self {
        Durations {
            histogram: histogram.clone(),
            attributes,
            ends: Default::default(),
        }
    }

    fn tell(&self, seconds: f64, end: End) {
        let flags = [end.is_complete, end.is_error, end.is_canceled];
        let index = flags
            .iter()
            .fold(0, |index, flag| index * 2 + usize::from(*flag));
        let series = self.ends[index].get_or_init(|| {
            let own = [
                KeyValue::new("complete", end.is_complete),
                KeyValue::new("error", end.is_error),
                KeyValue::new("canceled", end.is_canceled),
            ];
            let all = self.attributes.iter().cloned().chain(own);
            self.histogram.bind(&attributes::set(all))
        });
        series.record(seconds);
    }
}

impl Spans {
    fn start(&self, request: &Request) -> Context {
        let attributes = || {
            let skipped = self.skipped_headers.as_ref();
            let headers = skipped.map(|it| attributes::headers("request", &request.headers, it));
            let own = self.attributes.iter().cloned();
            own.chain([KeyValue::new(STAGE, self.stage)])
                .chain(headers.into_iter().flatten())
                .collect()
        };
        let parent = Context::current();
        self.tracing
            .start(self.name.clone(), SpanKind::Internal, &parent, attributes)
    }

    fn end(&self, context: &Context, result: Option<&Result<Answer, CallError>>) {
        let span = context.span();
        if !span.is_recording() {
            return;
        }
        let error = match result {
            Some(Ok(answer)) if answer.errors.is_empty() => None,
            Some(Ok(answer)) => {
                let errors: Vec<_> = answer.errors.iter().map(told).collect();
                Some(errors.join("\n"))
            }
            Some(Err(error)) => Some(told(error)),
            None => None,
        };
        if let Some(error) = error {
            span.set_attributes([
                KeyValue::new("error", error),
                KeyValue::new(STATUS, 500_i64),
            ]);
        } else if let Some(Ok(answer)) = result {
            // Of an answer that is decoded nobody keeps the status.
            let status = match answer.body {
                Some(_) => i64::from(answer.status.as_u16()),
                None => 0,
            };
            span.set_attribute(KeyValue::new(STATUS, status));
            if let Some(skipped) = &self.skipped_headers {
                span.set_attributes(attributes::headers("response", &answer.headers, skipped));
            }
        } else {
            span.set_attributes([
                KeyValue::new("canceled", true),
                KeyValue::new(STATUS, 500_i64),
            ]);
        }
        span.set_attribute(KeyValue::new("complete", End::of(result).is_complete));
        span.end();
    }
}

/// A call that is told of when it ends, and when it is dropped before.
struct Running<'s> {
    stage: &'s Stage,
    started: Instant,
    context: Option<Context>,
    is_over: bool,
}

impl Running<'_> {
    fn end(&mut self, result: Option<&Result<Answer, CallError>>) {
        self.is_over = true;
        if let Some(durations) = &self.stage.durations {
            durations.tell(self.started.elapsed().as_secs_f64(), End::of(result));
        }
        if let (Some(spans), Some(context)) = (&self.stage.spans, &self.context) {
            spans.end(context, result);
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if !self.is_over {
            self.end(None);
        }
    }
}

impl Stage {
    async fn run(&self, request: Box<Request>) -> Result<Answer, CallError> {
        let mut running = Running {
            stage: self,
            context: self.spans.as_ref().map(|spans| spans.start(&request)),
            started: Instant::now(),
            is_over: false,
        };
        let call = self.next.call(request);
        let result = match running.context.clone() {
            Some(context) => call.with_context(context).await,
            None => call.await,
        };
        running.end(Some(&result));
        result
    }
}

impl Proxy for Stage {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.run(request).boxed()
    }
}
