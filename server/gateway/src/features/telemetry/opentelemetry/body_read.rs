//! Metrics and spans for reading a backend's response body, from the arrival of the head to the end of the body.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use opentelemetry::metrics::{BoundCounter, BoundHistogram};
use opentelemetry::trace::{Status, TraceContextExt as _};
use opentelemetry::{Context, KeyValue};

use super::attributes::{self, STAGE};
use super::client::{HttpClientMetrics, HttpClientTelemetry, HttpClientTracing};
use crate::upstream::client::BodyObserver;

pub struct BodyReadSeries {
    size_counter: BoundCounter<u64>,
    size_histogram: BoundHistogram<u64>,
    duration_counter: BoundCounter<f64>,
    duration_histogram: BoundHistogram<f64>,
}

/// Measures a response body as it is streamed.
pub struct BodyReadObserver {
    telemetry: Arc<HttpClientTelemetry>,
    context: Option<Context>,
    is_measured: bool,
    start_time: SystemTime,
    started: Instant,
    size: u64,
    state: BodyReadState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BodyReadState {
    /// No data has been read. Some responses stay in this state, because only their status is needed.
    Unread,
    InProgress,
    Finished,
}

impl std::fmt::Debug for BodyReadObserver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BodyReadObserver").finish_non_exhaustive()
    }
}

impl BodyReadObserver {
    /// Starts measuring now. A span is also recorded if there is a `context`.
    pub fn new(
        telemetry: Arc<HttpClientTelemetry>,
        context: Option<Context>,
        is_measured: bool,
    ) -> Self {
        BodyReadObserver {
            telemetry,
            context,
            is_measured,
            start_time: SystemTime::now(),
            started: Instant::now(),
            size: 0,
            state: BodyReadState::Unread,
        }
    }
}

impl BodyObserver for BodyReadObserver {
    fn on_data(&mut self, data: &Bytes) {
        self.state = BodyReadState::InProgress;
        self.size += data.len() as u64;
    }

    fn on_end(&mut self, is_complete: bool) {
        if self.state == BodyReadState::Finished {
            return;
        }
        self.state = BodyReadState::Finished;
        let seconds = self.started.elapsed().as_secs_f64();
        if let Some(metrics) = self.telemetry.metrics.as_ref().filter(|_| self.is_measured) {
            metrics.body_read(self.size, seconds, is_complete);
        }
        if let (Some(traces), Some(parent)) = (&self.telemetry.traces, &self.context) {
            traces.body_read(parent, self.start_time, self.size, seconds, is_complete);
        }
    }
}

impl Drop for BodyReadObserver {
    fn drop(&mut self) {
        if self.state == BodyReadState::InProgress {
            self.on_end(true);
        }
    }
}

impl HttpClientMetrics {
    fn body_read(&self, size: u64, seconds: f64, is_complete: bool) {
        let instruments = &self.instruments.body_read;
        let series = self.body_read_series[usize::from(!is_complete)].get_or_init(|| {
            let error = (!is_complete).then(|| KeyValue::new("error", "true"));
            let all = attributes::normalize(self.attributes.iter().cloned().chain(error));
            BodyReadSeries {
                size_counter: instruments.size_counter.bind(&all),
                size_histogram: instruments.size_histogram.bind(&all),
                duration_counter: instruments.duration_counter.bind(&all),
                duration_histogram: instruments.duration_histogram.bind(&all),
            }
        });
        series.size_counter.add(size);
        series.size_histogram.record(size);
        series.duration_counter.add(seconds);
        series.duration_histogram.record(seconds);
    }
}

impl HttpClientTracing {
    fn body_read(
        &self,
        parent: &Context,
        start_time: SystemTime,
        size: u64,
        seconds: f64,
        is_complete: bool,
    ) {
        let attributes = || {
            let read_attributes = [
                KeyValue::new("http.client.response.read.size", size as i64),
                KeyValue::new("http.client.response.read.time", seconds),
                KeyValue::new(STAGE, "backend-request"),
            ];
            self.attributes
                .iter()
                .cloned()
                .chain(read_attributes)
                .collect()
        };
        let name = "http.client.response.read.tracker";
        let context = self.tracing.start_at(start_time, name, parent, attributes);
        context.span().set_status(if is_complete {
            Status::Ok
        } else {
            Status::error("the response was cut short")
        });
        context.span().end();
    }
}
