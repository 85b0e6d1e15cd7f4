//! The reading of a backend's answer, from its head to its end.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use opentelemetry::metrics::{BoundCounter, BoundHistogram};
use opentelemetry::trace::{Status, TraceContextExt as _};
use opentelemetry::{Context, KeyValue};

use super::attributes::{self, STAGE};
use super::exchanges::{Exchanges, Measured, Traced};
use crate::engine::Listener;

pub struct ReadingSeries {
    size: BoundCounter<u64>,
    sizes: BoundHistogram<u64>,
    time: BoundCounter<f64>,
    times: BoundHistogram<f64>,
}

/// An answer's body, as it goes by.
pub struct Reading {
    of: Arc<Exchanges>,
    context: Option<Context>,
    is_measured: bool,
    began: SystemTime,
    started: Instant,
    size: u64,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Of some answers nobody wants more than the status.
    Unread,
    Reading,
    Over,
}

impl std::fmt::Debug for Reading {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reading").finish_non_exhaustive()
    }
}

impl Reading {
    /// Beginning now. The trace is told where there is a `context`.
    pub fn new(of: Arc<Exchanges>, context: Option<Context>, is_measured: bool) -> Self {
        Reading {
            of,
            context,
            is_measured,
            began: SystemTime::now(),
            started: Instant::now(),
            size: 0,
            state: State::Unread,
        }
    }
}

impl Listener for Reading {
    fn add(&mut self, data: &Bytes) {
        self.state = State::Reading;
        self.size += data.len() as u64;
    }

    fn end(&mut self, is_whole: bool) {
        if self.state == State::Over {
            return;
        }
        self.state = State::Over;
        let seconds = self.started.elapsed().as_secs_f64();
        if let Some(measured) = self.of.measured.as_ref().filter(|_| self.is_measured) {
            measured.read(self.size, seconds, is_whole);
        }
        if let (Some(traced), Some(parent)) = (&self.of.traced, &self.context) {
            traced.read(parent, self.began, (self.size, seconds), is_whole);
        }
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        if self.state == State::Reading {
            self.end(true);
        }
    }
}

impl Measured {
    fn read(&self, size: u64, seconds: f64, is_whole: bool) {
        let reading = &self.instruments.reading;
        let series = self.readings[usize::from(!is_whole)].get_or_init(|| {
            let error = (!is_whole).then(|| KeyValue::new("error", "true"));
            let all = attributes::set(self.attributes.iter().cloned().chain(error));
            ReadingSeries {
                size: reading.size.bind(&all),
                sizes: reading.sizes.bind(&all),
                time: reading.time.bind(&all),
                times: reading.times.bind(&all),
            }
        });
        series.size.add(size);
        series.sizes.record(size);
        series.time.add(seconds);
        series.times.record(seconds);
    }
}

impl Traced {
    fn read(&self, parent: &Context, began: SystemTime, read: (u64, f64), is_whole: bool) {
        let attributes = || {
            let own = [
                KeyValue::new("http.client.response.read.size", read.0 as i64),
                KeyValue::new("http.client.response.read.time", read.1),
                KeyValue::new(STAGE, "backend-request"),
            ];
            self.attributes.iter().cloned().chain(own).collect()
        };
        let name = "http.client.response.read.tracker";
        let context = self.tracing.start_at(began, name, parent, attributes);
        context.span().set_status(match is_whole {
            true => Status::Ok,
            false => Status::error("the response was cut short"),
        });
        context.span().end();
    }
}
