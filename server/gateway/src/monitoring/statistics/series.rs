//! A metric series, which accumulates one row of statistics until it is collected.

use std::time::Duration;

use krakend_usage::{InputCounts, MediaType};
use parking_lot::Mutex;

use super::snapshot::{BackendStatistics, EndpointStatistics, new_sketch};

/// A body of at most this size has no content: `{}`, `[]` or `null`, perhaps with a line break.
const MAX_EMPTY_BODY_BYTES: u64 = 5;

/// The requests of one endpoint and method.
pub type EndpointSeries = MetricSeries<EndpointStatistics>;
/// The calls of one backend.
pub type BackendSeries = MetricSeries<BackendStatistics>;

/// A row of counters, identified by two labels such as endpoint and method.
pub trait StatisticsRow: Sized {
    fn new(first_label: &str, second_label: &str) -> Self;
    fn is_empty(&self) -> bool;
}

/// The shared accumulator for one row. Callers hold on to it for as long as they may have something to record.
#[derive(Debug)]
pub struct MetricSeries<R> {
    first_label: Box<str>,
    second_label: Box<str>,
    interval: Mutex<OpenInterval<R>>,
}

#[derive(Debug)]
struct OpenInterval<R> {
    /// Allocated with the interval's first value, so that an idle series costs little more than its labels.
    row: Option<Box<R>>,
    /// The number of consecutive collections that found no row.
    idle_intervals: u32,
}

pub(super) struct FinishedResponse {
    pub status: u16,
    pub latency: Duration,
    pub bytes_sent: u64,
    pub media_type: MediaType,
    /// Whether it has status 200, and lacks some backend's data.
    pub is_incomplete: bool,
}

/// How a backend's call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackendCallOutcome {
    Success,
    /// The client went away first, which is not the backend's fault.
    Abandoned,
    Error,
    Timeout,
}

impl<R: StatisticsRow> MetricSeries<R> {
    pub fn new(first_label: &str, second_label: &str) -> Self {
        Self {
            first_label: first_label.into(),
            second_label: second_label.into(),
            interval: Mutex::new(OpenInterval {
                row: None,
                idle_intervals: 0,
            }),
        }
    }

    fn add(&self, update: impl FnOnce(&mut R)) {
        let mut interval = self.interval.lock();
        let new = || Box::new(R::new(&self.first_label, &self.second_label));
        update(interval.row.get_or_insert_with(new));
    }

    /// Returns and resets the values recorded since the previous call. `None` if there are none.
    pub fn take(&self) -> Option<R> {
        let mut interval = self.interval.lock();
        let Some(row) = interval.row.take_if(|row| !row.is_empty()) else {
            interval.idle_intervals += 1;
            return None;
        };
        interval.idle_intervals = 0;
        Some(*row)
    }

    /// Like [`Self::take`], without resetting the values.
    pub fn peek(&self) -> Option<R>
    where
        R: Clone,
    {
        let interval = self.interval.lock();
        interval
            .row
            .as_deref()
            .filter(|row| !row.is_empty())
            .cloned()
    }

    /// The labels under which the values are reported.
    pub fn labels(&self) -> (String, String) {
        (self.first_label(), self.second_label.to_string())
    }

    pub fn first_label(&self) -> String {
        self.first_label.to_string()
    }

    /// Whether the series has been empty for `min_intervals` collections, and so can be dropped without losing data.
    pub fn is_idle(&self, min_intervals: u32) -> bool {
        let interval = self.interval.lock();
        interval.row.as_deref().is_none_or(R::is_empty) && interval.idle_intervals >= min_intervals
    }
}

impl EndpointStatistics {
    fn add_request(&mut self, status: u16, latency: Duration, bytes_sent: u64) {
        *self.status.entry(status).or_default() += 1;
        self.bytes_sent += bytes_sent;
        self.latency.add(millis(latency));
    }
}

impl EndpointSeries {
    pub fn record(&self, status: u16, latency: Duration, bytes_sent: u64) {
        self.add(|row| row.add_request(status, latency, bytes_sent));
    }

    pub(super) fn record_response(&self, response: FinishedResponse) {
        self.add(|row| {
            row.add_request(response.status, response.latency, response.bytes_sent);
            row.incomplete += u64::from(response.is_incomplete);
            if matches!(response.status, 200..=203 | 206) {
                row.media_types[response.media_type as usize] += 1;
                row.empty += u64::from(response.bytes_sent <= MAX_EMPTY_BODY_BYTES);
            }
        });
    }

    pub(super) fn add_inputs(&self, inputs: InputCounts) {
        self.add(|row| row.inputs.merge(inputs));
    }

    /// Adds the bytes of a stream whose request has already been counted.
    pub fn add_bytes(&self, bytes_sent: u64) {
        self.add(|row| row.bytes_sent += bytes_sent);
    }
}

impl BackendSeries {
    pub fn record(&self, outcome: BackendCallOutcome, latency: Duration) {
        self.add(|row| {
            row.calls += 1;
            row.errors += u64::from(matches!(
                outcome,
                BackendCallOutcome::Error | BackendCallOutcome::Timeout
            ));
            row.timeouts += u64::from(outcome == BackendCallOutcome::Timeout);
            row.latency.add(millis(latency));
        });
    }
}

impl StatisticsRow for EndpointStatistics {
    fn new(endpoint: &str, method: &str) -> Self {
        Self {
            endpoint: endpoint.to_owned(),
            method: method.to_owned(),
            status: Default::default(),
            incomplete: 0,
            media_types: Default::default(),
            empty: 0,
            inputs: InputCounts::default(),
            masked: Default::default(),
            bytes_sent: 0,
            latency: new_sketch(),
        }
    }

    fn is_empty(&self) -> bool {
        self.status.is_empty()
    }
}

impl StatisticsRow for BackendStatistics {
    fn new(host: &str, url_pattern: &str) -> Self {
        Self {
            host: host.to_owned(),
            url_pattern: url_pattern.to_owned(),
            calls: 0,
            errors: 0,
            timeouts: 0,
            latency: new_sketch(),
        }
    }

    fn is_empty(&self) -> bool {
        self.calls == 0
    }
}

fn millis(latency: Duration) -> f64 {
    latency.as_secs_f64() * 1e3
}
