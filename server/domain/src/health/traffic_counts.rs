//! Sums a fleet's traffic over several minutes, and compares it with that of an earlier period.

use std::collections::BTreeMap;

use super::HealthLimits;
use super::recent_counts::{FailureClass, RequestCounts};
use super::unserved::MIN_ABANDONED_SHARE;
use super::version_timeline::TOTAL;
use crate::series::{PackedWindow, SeriesKind, SeriesName};

/// A version's health is judged by this many minutes at the start and at the end of its time in service.
pub(super) const JUDGED_MINUTES: u64 = 5;
/// Traffic is steady if each examined minute has at least this many requests. It has dropped if the busiest minute under a new
/// version has at most a tenth of the requests of the quietest minute before, and of the usual successes.
pub(super) const MIN_STEADY_REQUESTS: u64 = 20;
pub(super) const TRAFFIC_DROP_FACTOR: u64 = 10;

/// Requests and backend calls, summed over several minutes.
pub(super) struct TrafficCounts<'a> {
    covered_ms: u64,
    /// The number of requests in each minute.
    minutes: Vec<u64>,
    series: BTreeMap<SeriesName<'a>, RequestCounts>,
    /// The successes per minute without an outage. Retries and scanners add requests that nobody misses when they stop.
    pub usual_successes: u64,
}

impl<'a> TrafficCounts<'a> {
    pub fn from_windows(windows: &'a [PackedWindow]) -> Self {
        let mut counts = Self {
            covered_ms: 0,
            minutes: Vec::new(),
            series: BTreeMap::new(),
            usual_successes: 0,
        };
        for window in windows {
            counts.covered_ms += window.header().covered_ms;
            let mut requests = 0;
            for series in window.series() {
                let count = RequestCounts::from_series(&series);
                if series.kind == SeriesKind::Total {
                    requests = count.total;
                }
                *counts.series.entry(series.key()).or_default() += count;
            }
            counts.minutes.push(requests);
        }
        counts.usual_successes = counts.get(TOTAL).successful() / (windows.len() as u64).max(1);
        counts
    }

    pub fn get(&self, name: SeriesName<'_>) -> RequestCounts {
        self.series.get(&name).copied().unwrap_or_default()
    }

    pub fn endpoints(&self) -> impl Iterator<Item = SeriesName<'a>> {
        let names = self.series.keys().copied();
        names.filter(|(kind, first, _)| *kind == SeriesKind::Endpoint && !first.starts_with('('))
    }

    /// Whether there are enough requests of this series to compare others with.
    pub fn has_requests(&self, name: SeriesName<'_>, limits: &HealthLimits) -> bool {
        self.get(name).total >= limits.min_errors.max(1)
    }

    /// Successful responses per millisecond of sampled time, so that periods of different length are comparable.
    fn success_rate(&self, count: RequestCounts) -> f64 {
        count.successful() as f64 / self.covered_ms.max(1) as f64
    }

    /// Whether many requests that succeeded in `before` now get 4xx. Successes must drop too, because an attacker who guesses
    /// passwords or paths adds 4xx responses without reducing successes.
    pub fn rejects_more(&self, before: &Self, name: SeriesName<'_>, limits: &HealthLimits) -> bool {
        let Some(limit) = limits.individual_error_rate.filter(|limit| *limit > 0.0) else {
            return false;
        };
        let (now, previous) = (self.get(name), before.get(name));
        now.rejected >= limits.min_errors.max(1)
            && before.has_requests(name, limits)
            && now.rejected_share() >= previous.rejected_share() + limit
            && self.success_rate(now) <= (1.0 - limit) * before.success_rate(previous)
    }

    /// Whether traffic was steady in `before`, and has since fallen by at least `TRAFFIC_DROP_FACTOR`.
    pub fn has_dropped(&self, before: &Self) -> bool {
        let quietest = before.minutes.iter().min().copied().unwrap_or(0);
        let is_steady =
            before.minutes.len() as u64 >= JUDGED_MINUTES && quietest >= MIN_STEADY_REQUESTS;
        is_steady
            && self.minutes.len() > 1
            && self.busiest_minute() * TRAFFIC_DROP_FACTOR <= quietest.min(before.usual_successes)
    }

    pub fn busiest_minute(&self) -> u64 {
        self.minutes.iter().max().copied().unwrap_or(0)
    }

    /// The usual successes per minute, or the average requests if none succeeded.
    pub fn usual_per_minute(&self) -> u64 {
        match self.usual_successes {
            0 => self.minutes.iter().sum::<u64>() / (self.minutes.len() as u64).max(1),
            successes => successes,
        }
    }

    /// The abandoned requests of the endpoints that hang, but did not in `before`.
    pub fn newly_abandoned(&self, before: &Self) -> u64 {
        let hangs = |it: RequestCounts| {
            it.without_429()
                .measured_by(FailureClass::Abandoned)
                .error_rate()
                >= MIN_ABANDONED_SHARE
        };
        let endpoints = self
            .endpoints()
            .filter(|it| hangs(self.get(*it)) && !hangs(before.get(*it)));
        endpoints.map(|it| self.get(it).abandoned).sum()
    }
}
