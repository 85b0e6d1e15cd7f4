//! One row of the statistics, until it is taken.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::snapshot::{BackendStatistics, EndpointStatistics, new_sketch};

/// The requests of one endpoint and method.
pub type EndpointSeries = Series<EndpointStatistics>;
/// The calls of one backend.
pub type BackendSeries = Series<BackendStatistics>;

/// What is counted under two names.
pub trait Row: Sized {
    fn new(first: &str, second: &str) -> Self;
    fn names(&self) -> (&str, &str);
    fn is_empty(&self) -> bool;
}

/// Whoever counts holds one, for as long as there may be something to count.
#[derive(Debug)]
pub struct Series<R>(Mutex<Counted<R>>);

#[derive(Debug)]
enum Counted<R> {
    Here {
        row: R,
        /// How often in a row there was nothing to take.
        quiet: u32,
    },
    /// There is no place for it: it is counted as `(other)`.
    With(Arc<Series<R>>),
}

/// How a backend's call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Answered,
    /// The client went away first, which is not the backend's fault.
    Abandoned,
    Error,
    Timeout,
}

impl<R: Row> Series<R> {
    pub fn new(first: &str, second: &str) -> Self {
        Self(Mutex::new(Counted::of(first, second)))
    }

    pub fn counted_with(other: &Arc<Self>) -> Self {
        Self(Mutex::new(Counted::With(other.clone())))
    }

    fn add(&self, count: impl FnOnce(&mut R)) {
        match &mut *self.lock() {
            Counted::Here { row, .. } => count(row),
            Counted::With(other) => other.add(count),
        }
    }

    /// What was counted since the last time.
    pub fn take(&self) -> Option<R> {
        match &mut *self.lock() {
            Counted::Here { row, quiet } if row.is_empty() => {
                *quiet += 1;
                None
            }
            Counted::Here { row, quiet } => {
                *quiet = 0;
                let (first, second) = row.names();
                let empty = R::new(first, second);
                Some(std::mem::replace(row, empty))
            }
            Counted::With(_) => None,
        }
    }

    /// The same, and leaves it there.
    pub fn peek(&self) -> Option<R>
    where
        R: Clone,
    {
        match &*self.lock() {
            Counted::Here { row, .. } if !row.is_empty() => Some(row.clone()),
            _ => None,
        }
    }

    pub fn has_place(&self) -> bool {
        matches!(*self.lock(), Counted::Here { .. })
    }

    /// From now on it is counted under its own names.
    pub fn give_place(&self, first: &str, second: &str) {
        *self.lock() = Counted::of(first, second);
    }

    /// Whether nothing is lost with it, and there was nothing to take so often.
    pub fn is_idle(&self, takes: u32) -> bool {
        match &*self.lock() {
            Counted::Here { row, quiet } => row.is_empty() && *quiet >= takes,
            Counted::With(_) => true,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Counted<R>> {
        // A panic between two additions leaves numbers, not broken structures.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<R: Row> Counted<R> {
    fn of(first: &str, second: &str) -> Self {
        Self::Here {
            row: R::new(first, second),
            quiet: 0,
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
    pub fn record(&self, outcome: Outcome, latency: Duration) {
        self.add(|row| {
            row.calls += 1;
            row.errors += u64::from(matches!(outcome, Outcome::Error | Outcome::Timeout));
            row.timeouts += u64::from(outcome == Outcome::Timeout);
            row.latency.add(millis(latency));
        });
    }
}

impl Row for EndpointStatistics {
    fn new(endpoint: &str, method: &str) -> Self {
        Self {
            endpoint: endpoint.to_owned(),
            method: method.to_owned(),
            status: Default::default(),
            bytes_sent: 0,
            latency: new_sketch(),
        }
    }

    fn names(&self) -> (&str, &str) {
        (&self.endpoint, &self.method)
    }

    fn is_empty(&self) -> bool {
        self.status.is_empty()
    }
}

impl Row for BackendStatistics {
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

    fn names(&self) -> (&str, &str) {
        (&self.host, &self.url_pattern)
    }

    fn is_empty(&self) -> bool {
        self.calls == 0
    }
}

fn millis(latency: Duration) -> f64 {
    latency.as_secs_f64() * 1e3
}
