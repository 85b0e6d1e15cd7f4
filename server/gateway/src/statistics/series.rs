//! A metric series, which accumulates one row of statistics until it is collected.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::snapshot::{BackendStatistics, EndpointStatistics, new_sketch};

/// The requests of one endpoint and method.
pub type EndpointSeries = MetricSeries<EndpointStatistics>;
/// The calls of one backend.
pub type BackendSeries = MetricSeries<BackendStatistics>;

/// A row of counters, identified by two labels such as endpoint and method.
pub trait StatisticsRow: Sized {
    fn new(first_label: &str, second_label: &str) -> Self;
    fn labels(&self) -> (&str, &str);
    fn is_empty(&self) -> bool;
}

/// The shared accumulator for one row. Callers hold on to it for as long as they may have something to record.
#[derive(Debug)]
pub struct MetricSeries<R>(Mutex<SeriesStorage<R>>);

#[derive(Debug)]
enum SeriesStorage<R> {
    Dedicated {
        row: R,
        /// The number of consecutive collections that found the row empty.
        idle_intervals: u32,
    },
    /// The table has no free slot for this series, so its values are added to `(other)`.
    Overflow(Arc<MetricSeries<R>>),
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
        Self(Mutex::new(SeriesStorage::dedicated(
            first_label,
            second_label,
        )))
    }

    pub fn overflowing_into(other: &Arc<Self>) -> Self {
        Self(Mutex::new(SeriesStorage::Overflow(other.clone())))
    }

    fn add(&self, update: impl FnOnce(&mut R)) {
        match &mut *self.0.lock() {
            SeriesStorage::Dedicated { row, .. } => update(row),
            SeriesStorage::Overflow(other) => other.add(update),
        }
    }

    /// Returns and resets the values recorded since the previous call. `None` if there are none.
    pub fn take(&self) -> Option<R> {
        match &mut *self.0.lock() {
            SeriesStorage::Dedicated {
                row,
                idle_intervals,
            } if row.is_empty() => {
                *idle_intervals += 1;
                None
            }
            SeriesStorage::Dedicated {
                row,
                idle_intervals,
            } => {
                *idle_intervals = 0;
                let (first_label, second_label) = row.labels();
                let empty = R::new(first_label, second_label);
                Some(std::mem::replace(row, empty))
            }
            SeriesStorage::Overflow(_) => None,
        }
    }

    /// Like [`Self::take`], without resetting the values.
    pub fn peek(&self) -> Option<R>
    where
        R: Clone,
    {
        match &*self.0.lock() {
            SeriesStorage::Dedicated { row, .. } if !row.is_empty() => Some(row.clone()),
            _ => None,
        }
    }

    /// The labels under which the values are reported.
    pub fn labels(&self) -> (String, String) {
        match &*self.0.lock() {
            SeriesStorage::Dedicated { row, .. } => {
                (row.labels().0.to_owned(), row.labels().1.to_owned())
            }
            SeriesStorage::Overflow(other) => other.labels(),
        }
    }

    pub fn first_label(&self) -> String {
        match &*self.0.lock() {
            SeriesStorage::Dedicated { row, .. } => row.labels().0.to_owned(),
            SeriesStorage::Overflow(other) => other.first_label(),
        }
    }

    pub fn has_slot(&self) -> bool {
        matches!(*self.0.lock(), SeriesStorage::Dedicated { .. })
    }

    /// Gives the series its own row, so that it is counted under its own labels from now on.
    pub fn assign_slot(&self, first_label: &str, second_label: &str) {
        *self.0.lock() = SeriesStorage::dedicated(first_label, second_label);
    }

    /// Whether the series can be evicted without losing data: it has no row of its own, or has been empty for `min_intervals`
    /// collections.
    pub fn is_idle(&self, min_intervals: u32) -> bool {
        match &*self.0.lock() {
            SeriesStorage::Dedicated {
                row,
                idle_intervals,
            } => row.is_empty() && *idle_intervals >= min_intervals,
            SeriesStorage::Overflow(_) => true,
        }
    }
}

impl<R: StatisticsRow> SeriesStorage<R> {
    fn dedicated(first_label: &str, second_label: &str) -> Self {
        Self::Dedicated {
            row: R::new(first_label, second_label),
            idle_intervals: 0,
        }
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

    /// Like [`Self::record`], for a response with status 200 that lacks some backend's data.
    pub fn record_incomplete(&self, latency: Duration, bytes_sent: u64) {
        self.add(|row| {
            row.add_request(200, latency, bytes_sent);
            row.incomplete += 1;
        });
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
            masked: Default::default(),
            bytes_sent: 0,
            latency: new_sketch(),
        }
    }

    fn labels(&self) -> (&str, &str) {
        (&self.endpoint, &self.method)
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

    fn labels(&self) -> (&str, &str) {
        (&self.host, &self.url_pattern)
    }

    fn is_empty(&self) -> bool {
        self.calls == 0
    }
}

fn millis(latency: Duration) -> f64 {
    latency.as_secs_f64() * 1e3
}
