//! One row of the statistics, until it is taken.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::snapshot::{BackendStatistics, EndpointStatistics, new_sketch};

/// The requests of one endpoint and method.
pub type EndpointSeries = MetricSeries<EndpointStatistics>;
/// The calls of one backend.
pub type BackendSeries = MetricSeries<BackendStatistics>;

/// What is counted under two names.
pub trait StatisticsRow: Sized {
    fn new(first_label: &str, second_label: &str) -> Self;
    fn labels(&self) -> (&str, &str);
    fn is_empty(&self) -> bool;
}

/// Whoever counts holds one, for as long as there may be something to count.
#[derive(Debug)]
pub struct MetricSeries<R>(Mutex<SeriesStorage<R>>);

#[derive(Debug)]
enum SeriesStorage<R> {
    Dedicated {
        row: R,
        /// How often in a row there was nothing to take.
        idle_intervals: u32,
    },
    /// There is no place for it: it is counted as `(other)`.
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
        match &mut *self.lock() {
            SeriesStorage::Dedicated { row, .. } => update(row),
            SeriesStorage::Overflow(other) => other.add(update),
        }
    }

    /// What was counted since the last time.
    pub fn take(&self) -> Option<R> {
        match &mut *self.lock() {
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

    /// The same, and leaves it there.
    pub fn peek(&self) -> Option<R>
    where
        R: Clone,
    {
        match &*self.lock() {
            SeriesStorage::Dedicated { row, .. } if !row.is_empty() => Some(row.clone()),
            _ => None,
        }
    }

    pub fn has_slot(&self) -> bool {
        matches!(*self.lock(), SeriesStorage::Dedicated { .. })
    }

    /// From now on it is counted under its own names.
    pub fn assign_slot(&self, first_label: &str, second_label: &str) {
        *self.lock() = SeriesStorage::dedicated(first_label, second_label);
    }

    /// Whether nothing is lost with it, and there was nothing to take so often.
    pub fn is_idle(&self, min_intervals: u32) -> bool {
        match &*self.lock() {
            SeriesStorage::Dedicated {
                row,
                idle_intervals,
            } => row.is_empty() && *idle_intervals >= min_intervals,
            SeriesStorage::Overflow(_) => true,
        }
    }

    fn lock(&self) -> MutexGuard<'_, SeriesStorage<R>> {
        // A panic between two additions leaves numbers, not broken structures.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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

impl EndpointSeries {
    pub fn record(&self, status: u16, latency: Duration, bytes_sent: u64) {
        self.add(|row| {
            *row.status.entry(status).or_default() += 1;
            row.bytes_sent += bytes_sent;
            row.latency.add(millis(latency));
        });
    }

    /// For a stream whose request is counted already.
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
