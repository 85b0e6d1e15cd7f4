//! Counts failures by endpoint, cause and minute, in bounded memory.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::fmt::Debug;
use std::hash::Hash;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Rejection;
use super::types::{BackendCall, FailureKind, MINUTE_MS};

/// The limit for distinct causes in one counter. The one that occurred least recently is evicted.
pub(super) const MAX_FAILURE_HISTORIES: usize = 1_000;

/// A reason for which requests fail.
pub trait FailureCause: Clone + Default + Serialize {
    /// The identity of the cause.
    type Key: Clone + Debug + Hash + Ord;

    /// Failures of one endpoint with the same key are counted together.
    fn key(&self) -> Self::Key;
}

impl FailureCause for BackendCall {
    type Key = (String, String, Option<FailureKind>, Option<u16>);

    fn key(&self) -> Self::Key {
        let (host, url_pattern) = (self.host.clone(), self.url_pattern.clone());
        (host, url_pattern, self.failure, self.status)
    }
}

impl FailureCause for Rejection {
    type Key = Self;

    fn key(&self) -> Self {
        *self
    }
}

/// The failures of one endpoint that had the same cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FailureHistory<C: Default> {
    /// The endpoint's label in the statistics.
    pub endpoint: String,
    /// The cause of the newest failure.
    pub cause: C,
    /// The time of the newest failure.
    pub last_ms: u64,
    /// Pairs of a minute since the Unix epoch and its number of failures, oldest first.
    pub minutes: VecDeque<(u64, u64)>,
}

/// The failures of one endpoint that had the same cause, summed over a time range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailureCount<C: Default> {
    /// The endpoint's label in the statistics.
    pub endpoint: String,
    /// The cause of the newest failure.
    pub cause: C,
    /// The time of the last failure in the range, to within a minute.
    pub last_ms: u64,
    /// The number of failures in the minutes that overlap the range.
    pub count: u64,
}

impl<C: FailureCause> FailureHistory<C> {
    pub fn count_in(&self, range: &Range<u64>) -> Option<FailureCount<C>> {
        let end_of = |minute: u64| minute.saturating_add(1).saturating_mul(MINUTE_MS) - 1;
        let minutes = (self.minutes.iter())
            .filter(|it| end_of(it.0) >= range.start && it.0.saturating_mul(MINUTE_MS) < range.end);
        let last_ms = end_of(minutes.clone().next_back()?.0).min(self.last_ms);
        (last_ms >= range.start).then(|| FailureCount {
            endpoint: self.endpoint.clone(),
            cause: self.cause.clone(),
            last_ms,
            count: minutes.fold(0, |sum, it| it.1.saturating_add(sum)),
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct FailureCounter<C: FailureCause> {
    histories: HashMap<(String, C::Key), FailureHistory<C>>,
}

impl<C: FailureCause> FailureCounter<C> {
    pub fn count(&mut self, endpoint: &str, cause: &C, now_ms: u64) {
        let key = (endpoint.to_owned(), cause.key());
        let history = self.histories.entry(key).or_default();
        endpoint.clone_into(&mut history.endpoint);
        history.cause.clone_from(cause);
        history.last_ms = history.last_ms.max(now_ms);
        match history.minutes.back_mut() {
            // The newest minute also takes the failures after the clock was set back.
            Some((minute, count)) if *minute >= now_ms / MINUTE_MS => *count += 1,
            _ => history.minutes.push_back((now_ms / MINUTE_MS, 1)),
        }
        if self.histories.len() > MAX_FAILURE_HISTORIES {
            let oldest = self.histories.iter().min_by_key(|it| it.1.last_ms);
            if let Some(key) = oldest.map(|it| it.0.clone()) {
                self.histories.remove(&key);
            }
        }
    }

    /// Deletes the minutes before that of `oldest_ms`.
    pub fn expire(&mut self, oldest_ms: u64) {
        self.histories.retain(|_, history| {
            let expired = (history.minutes).partition_point(|it| it.0 < oldest_ms / MINUTE_MS);
            history.minutes.drain(..expired);
            !history.minutes.is_empty()
        });
    }

    pub fn histories(&self) -> impl Iterator<Item = &FailureHistory<C>> {
        self.histories.values()
    }

    pub fn newest_first(&self) -> impl Iterator<Item = FailureHistory<C>> {
        let mut histories: Vec<_> = self.histories().collect();
        histories.sort_by_key(|it| Reverse(it.last_ms));
        histories.into_iter().cloned()
    }
}
