//! The request counts of one series in the last minutes, and whether they show a recovery.

use std::ops::AddAssign;

use super::LOOKBACK_MINUTES;
use crate::EndpointSample;
use crate::series::{MINUTE_MS, PackedSeries, PackedWindow, SeriesKind, SeriesName};

/// Statistics from before the previous minute are added to a series' recent counts only while it has fewer requests than this.
pub(super) const ENOUGH_REQUESTS: u64 = 100;
/// A run of successful requests shows a recovery if the earlier error rate would have caused this many failures in it. Without a
/// recovery, the chance of none is below 1 %.
const MIN_EXPECTED_FAILURES: f64 = 5.0;
/// An error rate that is only a little below its limit counts as recovered after this many minutes.
const BELOW_LIMIT_MINUTES: usize = 5;

/// The number of requests or backend calls, and how many of them failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RequestCounts {
    pub total: u64,
    /// Responses with status 4xx, caused by the client or by the configuration.
    pub rejected: u64,
    /// The rejected requests that got 401.
    pub unauthorized: u64,
    /// The rejected requests that got 429.
    pub rate_limited: u64,
    /// Responses with status 3xx, except 304. They count as successful unless they are measured.
    pub redirected: u64,
    /// Responses with status 200 that lack a backend's data. They count as successful unless they are measured.
    pub incomplete: u64,
    /// Requests whose client left before the response. After [`Self::measure`], all that were unserved in another way.
    pub abandoned: u64,
    pub failed: u64,
}

/// The status of a request whose client left before the response.
const CLIENT_CLOSED_STATUS: u64 = 499;

impl RequestCounts {
    pub fn from_series(series: &PackedSeries<'_>) -> Self {
        let mut out = Self::default();
        for (id, count) in series.counters() {
            match series.kind {
                SeriesKind::Backend if id == PackedSeries::CALLS => out.total += count,
                SeriesKind::Backend if id == PackedSeries::ERRORS => out.failed += count,
                SeriesKind::Backend => {}
                _ if id == u64::from(EndpointSample::INCOMPLETE) => out.incomplete += count,
                // Byte counters are stored next to the status codes, and are skipped.
                _ if id >= u64::from(EndpointSample::BYTES_SENT) => {}
                _ => {
                    out.total += count;
                    match id {
                        500.. => out.failed += count,
                        CLIENT_CLOSED_STATUS => out.abandoned += count,
                        400.. => out.rejected += count,
                        300.. if id != 304 => out.redirected += count,
                        _ => {}
                    }
                    out.unauthorized += if id == 401 { count } else { 0 };
                    out.rate_limited += if id == 429 { count } else { 0 };
                }
            }
        }
        out
    }

    /// The counts in which the requests of this class are the failures.
    pub fn measure(series: &PackedSeries<'_>, class: FailureClass) -> Self {
        let counts = Self::from_series(series);
        let includes_429 = match class {
            FailureClass::Unfiltered | FailureClass::ClientError => true,
            FailureClass::ServerError => series.kind != SeriesKind::Endpoint,
            _ => false,
        };
        if includes_429 {
            counts.measured_by(class)
        } else {
            counts.without_429().measured_by(class)
        }
    }

    /// The clients of a broken endpoint retry, and the 429 responses that they get would hide its failures.
    pub fn without_429(self) -> Self {
        Self {
            total: self.total - self.rate_limited,
            rejected: self.rejected - self.rate_limited,
            rate_limited: 0,
            ..self
        }
    }

    pub fn measured_by(self, class: FailureClass) -> Self {
        let (failed, abandoned, rejected) = match class {
            FailureClass::Unfiltered | FailureClass::ServerError => return self,
            FailureClass::Abandoned => (self.abandoned, self.failed, self.rejected),
            FailureClass::Unauthorized => (
                self.unauthorized,
                self.failed + self.abandoned,
                self.rejected - self.unauthorized,
            ),
            FailureClass::ClientError => (self.rejected, self.failed + self.abandoned, 0),
            FailureClass::Incomplete => {
                (self.incomplete, self.failed + self.abandoned, self.rejected)
            }
            FailureClass::Redirected => {
                (self.redirected, self.failed + self.abandoned, self.rejected)
            }
        };
        Self {
            total: self.total,
            failed,
            abandoned,
            rejected,
            unauthorized: self.unauthorized,
            ..Self::default()
        }
    }

    /// The share of failures, from 0 to 1. It is 0 without requests.
    pub fn error_rate(self) -> f64 {
        self.failed as f64 / self.total.max(1) as f64
    }

    pub fn rejected_share(self) -> f64 {
        self.rejected as f64 / self.total.max(1) as f64
    }

    pub fn successful(self) -> u64 {
        self.total
            .saturating_sub(self.rejected + self.abandoned + self.failed)
    }
}

impl AddAssign for RequestCounts {
    fn add_assign(&mut self, other: Self) {
        self.total += other.total;
        self.rejected += other.rejected;
        self.unauthorized += other.unauthorized;
        self.rate_limited += other.rate_limited;
        self.redirected += other.redirected;
        self.incomplete += other.incomplete;
        self.abandoned += other.abandoned;
        self.failed += other.failed;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureClass {
    /// A 5xx response, or a failed backend call.
    ServerError,
    /// The same, but an endpoint's counts include its 429 responses.
    Unfiltered,
    Abandoned,
    Unauthorized,
    /// Any 4xx response.
    ClientError,
    Redirected,
    Incomplete,
}

impl FailureClass {
    pub fn of_endpoint_incident(kind: &str) -> Option<Self> {
        match kind {
            "endpoint-failing" => Some(Self::ServerError),
            "endpoint-hanging" => Some(Self::Abandoned),
            "endpoint-unauthorized" => Some(Self::Unauthorized),
            "endpoint-client-errors" => Some(Self::ClientError),
            "endpoint-redirecting" => Some(Self::Redirected),
            "endpoint-incomplete" => Some(Self::Incomplete),
            _ => None,
        }
    }
}

/// A series, and which of its requests count as failures.
#[derive(Clone, Copy, Debug)]
pub(super) struct CountedSeries<'a> {
    pub name: SeriesName<'a>,
    pub class: FailureClass,
}

impl CountedSeries<'_> {
    pub fn counts_in(self, window: &PackedWindow) -> RequestCounts {
        let (kind, first, second) = self.name;
        let series = window.find(kind, first, second);
        series.map_or_else(Default::default, |it| {
            RequestCounts::measure(&it, self.class)
        })
    }
}

/// One series' counts in each minute of the lookback period, newest first. The first minute is incomplete.
#[derive(Clone, Debug, Default)]
pub(super) struct MinuteCounts([RequestCounts; LOOKBACK_MINUTES as usize]);

impl MinuteCounts {
    pub fn set(&mut self, age_ms: u64, counts: RequestCounts) {
        if let Some(minute) = self.0.get_mut((age_ms / MINUTE_MS) as usize) {
            *minute = counts;
        }
    }

    /// Drops the minutes that are older than `max_age_ms`.
    pub fn truncate(&mut self, max_age_ms: u64) {
        let older = self
            .0
            .iter_mut()
            .skip((max_age_ms / MINUTE_MS) as usize + 1);
        older.for_each(|it| *it = RequestCounts::default());
    }

    /// Counts the requests that were unserved in another way as failed, in the minutes in which they are the majority.
    pub fn include_other_outages(&mut self) {
        for minute in self.0.iter_mut().filter(|it| 2 * it.abandoned >= it.total) {
            minute.failed += std::mem::take(&mut minute.abandoned);
        }
    }

    /// Leaves out the requests that were unserved in another way, once the newest minute has `min_failures` and reaches `limit`. They
    /// would delay the incident of an outage that has changed its form until after the end of the previous one.
    pub fn exclude_replaced_outage(&mut self, limit: f64, min_failures: u64) {
        if self.0[0].failed >= min_failures && self.0[0].error_rate() >= limit {
            (self.0.iter_mut()).for_each(|it| it.total -= std::mem::take(&mut it.abandoned));
        }
    }

    /// Sums the current and the previous minute.
    pub fn latest(&self) -> RequestCounts {
        sum(self.0[..2].iter())
    }

    pub fn total(&self) -> RequestCounts {
        sum(self.0.iter())
    }

    pub fn add(&mut self, other: &Self) {
        (self.0.iter_mut().zip(other.0)).for_each(|(minute, counts)| *minute += counts);
    }

    /// Sums the minutes in which `other` has failures.
    pub fn during_failures_of(&self, other: &Self) -> RequestCounts {
        let pairs = self.0.iter().zip(other.0);
        sum(pairs.filter(|(_, other)| other.failed > 0).map(|it| it.0))
    }

    /// The age of the oldest minute whose error rate reached `rate`.
    pub fn oldest_failure_age_ms(&self, rate: f64) -> u64 {
        self.0
            .iter()
            .rposition(|it| it.error_rate() >= rate)
            .unwrap_or(0) as u64
            * MINUTE_MS
    }

    /// The age of the oldest minute in the run without requests that precedes the minute of `age_ms`, or else `age_ms`.
    pub fn age_after_last_requests_ms(&self, age_ms: u64) -> u64 {
        let older = self.0.iter().skip((age_ms / MINUTE_MS) as usize + 1);
        age_ms + older.take_while(|it| it.total == 0).count() as u64 * MINUTE_MS
    }

    pub fn has_failures(&self) -> bool {
        self.0.iter().any(|it| it.failed > 0)
    }

    /// Sums the current and the previous minute, and for a quiet series as many more as it takes to have enough requests.
    ///
    /// That window loses a minute whenever a new one begins, which would raise the error rate of past failures. So unless the
    /// failures go on, a third minute counts too if it lowers the rate.
    pub fn recent(&self) -> RequestCounts {
        let (short, long) = (self.sum_of_newest(2), self.sum_of_newest(3));
        let is_ongoing = self.0[0].error_rate() >= short.error_rate() / 2.0;
        if is_ongoing || short.error_rate() <= long.error_rate() {
            short
        } else {
            long
        }
    }

    fn sum_of_newest(&self, min_minutes: usize) -> RequestCounts {
        let mut sum = RequestCounts::default();
        for (age, counts) in self.0.iter().enumerate() {
            if age < min_minutes || sum.total < ENOUGH_REQUESTS {
                sum += *counts;
            }
        }
        sum
    }

    /// Whether failures at the pace of the last two minutes would almost certainly have shown within this time.
    pub fn would_have_failed_within(&self, duration_ms: u64) -> bool {
        let failures_per_ms = self.latest().failed as f64 / (2 * MINUTE_MS) as f64;
        failures_per_ms * duration_ms as f64 >= MIN_EXPECTED_FAILURES
    }

    /// Whether a series whose error rate reached `limit` has recovered. Its incident has been open for `open_ms`.
    pub fn has_recovered(&self, limit: f64, open_ms: u64) -> bool {
        for newest_minutes in 1..=self.0.len() {
            let (after, before) = self.0.split_at(newest_minutes);
            let after = sum(after.iter());
            if after.error_rate() >= limit / 2.0 {
                break;
            }
            let failing = sum(before.iter().filter(|it| it.error_rate() >= limit));
            if failing.total == 0
                || after.total as f64 * failing.error_rate() >= MIN_EXPECTED_FAILURES
            {
                return true;
            }
        }
        open_ms >= BELOW_LIMIT_MINUTES as u64 * MINUTE_MS
            && self.recent().error_rate() < limit
            && self.0[..BELOW_LIMIT_MINUTES]
                .windows(2)
                .all(|it| sum(it.iter()).error_rate() < limit)
    }
}

pub(super) fn sum<'a>(minutes: impl Iterator<Item = &'a RequestCounts>) -> RequestCounts {
    let mut sum = RequestCounts::default();
    minutes.for_each(|it| sum += *it);
    sum
}
