//! Finds the start and the end of failures in the ten-second statistics. Whole minutes cannot show whether failures began just
//! before a publication, or only after the version had served well.

use std::ops::Range;

use super::recent_counts::{CountedSeries, RequestCounts, sum};
use crate::series::{MergedSeries, PackedWindow, SeriesKind};
use crate::{LiveStatisticsSnapshot, MINUTE_MS, Millis};

/// Only this much time before and after a publication is examined.
const MAX_DISTANCE_MS: u64 = 2 * MINUTE_MS;
/// A run of requests counts as healthy once the later error rate would have caused this many failures in it.
pub(super) const MIN_EXPECTED_FAILURES: f64 = 10.0;
/// Cached responses and keys can hide a version's fault for a while.
pub(super) const MIN_HEALTHY_SERVICE_MS: u64 = 20_000;
/// Allows for the error of a recorded latency, and for the difference between the clocks of node and manager.
const LATENCY_MARGIN: f64 = 1.02;
const CLOCK_MARGIN_MS: u64 = 1_000;

/// One series' counts in the intervals around a publication, oldest first.
pub(super) struct LiveOnset {
    intervals: Vec<(Range<Millis>, RequestCounts)>,
    published_ms: Millis,
    /// The error rate since the publication.
    later_rate: f64,
    /// Requests count as failing from this error rate.
    threshold: f64,
    /// Whether the first failures after the publication are of requests that began before it.
    was_hanging: bool,
}

impl LiveOnset {
    /// `limit` is the error rate that opens an incident, and `recent_rate` is the series' rate in the last minutes.
    pub fn new(
        live: &LiveStatisticsSnapshot,
        series: CountedSeries<'_>,
        published_ms: Millis,
        limit: f64,
        recent_rate: f64,
    ) -> Self {
        let intervals = live.fleet_windows();
        let intervals: Vec<_> = intervals
            .filter(|(period, _)| period.start.abs_diff(published_ms) <= MAX_DISTANCE_MS)
            .map(|(period, window)| (period, series.counts_in(window)))
            .collect();
        let later = intervals.iter().filter(|it| it.0.start >= published_ms);
        let later = later
            .map(|it| &it.1)
            .skip_while(|it| it.error_rate() < limit);
        // The recent rate includes healthy minutes, but no whole interval may have followed the publication yet.
        let later_rate = sum(later).error_rate().max(recent_rate);
        // The interval in which an outage began has only a part of the later rate.
        let threshold = limit.clamp(later_rate / 4.0, later_rate / 2.0);
        let mut later = live.fleet_windows().filter(|it| it.0.end > published_ms);
        let first_failing = later.find(|it| {
            let counts = series.counts_in(it.1);
            counts.failed > 0 && counts.error_rate() >= threshold
        });
        let was_hanging = first_failing.is_some_and(|(period, window)| {
            let age_ms = period.end - published_ms + CLOCK_MARGIN_MS;
            2 * failures_older_than(series, window, age_ms) > series.counts_in(window).failed
        });
        Self {
            intervals,
            published_ms,
            later_rate,
            threshold,
            was_hanging,
        }
    }

    /// Whether the last requests before the publication were already failing.
    pub fn failed_before(&self) -> bool {
        self.was_hanging || self.is_failing(self.last_requests_before())
    }

    /// Whether enough requests succeeded right before the publication to rule out the later error rate.
    pub fn succeeded_before(&self) -> bool {
        let earlier = self.last_requests_before();
        !self.is_failing(earlier) && self.is_conclusive(earlier)
    }

    fn last_requests_before(&self) -> RequestCounts {
        let mut earlier = RequestCounts::default();
        let intervals = self.intervals.iter().rev();
        for (_, counts) in intervals.filter(|it| it.0.end <= self.published_ms) {
            earlier += *counts;
            if self.is_failing(earlier) || self.is_conclusive(earlier) {
                break;
            }
        }
        earlier
    }

    /// Whether the series was served well for a while after the last node had switched to the version.
    pub fn succeeded_after(&self, switched_ms: Millis) -> bool {
        let intervals = self.intervals.iter().filter(|it| it.0.start >= switched_ms);
        let healthy: Vec<_> = intervals.take_while(|it| !self.is_failing(it.1)).collect();
        let successful = healthy.iter().filter(|it| it.1.successful() > 0);
        let served_ms: u64 = successful.map(|it| it.0.end - it.0.start).sum();
        served_ms >= MIN_HEALTHY_SERVICE_MS
            && self.is_conclusive(sum(healthy.iter().map(|it| &it.1)))
    }

    fn is_failing(&self, counts: RequestCounts) -> bool {
        counts.failed > 0 && counts.error_rate() >= self.threshold
    }

    fn is_conclusive(&self, counts: RequestCounts) -> bool {
        counts.total as f64 * self.later_rate >= MIN_EXPECTED_FAILURES
    }
}

/// A lower bound of the failed requests that took longer than `age_ms`. Requests count when they end, which for a timeout is long
/// after their backend stopped responding. Latencies have no status, so the slow requests may include all that did not fail.
fn failures_older_than(series: CountedSeries<'_>, window: &PackedWindow, age_ms: u64) -> u64 {
    let parts = window.series().filter(|it| match series.name.0 {
        SeriesKind::Total => it.kind == SeriesKind::Endpoint,
        _ => it.key() == series.name,
    });
    let older = parts.filter_map(|part| {
        let counts = RequestCounts::measure(&part, series.class);
        (counts.failed > 0).then(|| {
            let mut latencies = MergedSeries::default();
            latencies.add(&part);
            let fast = latencies.cumulative(&[age_ms as f64 * LATENCY_MARGIN])[0];
            let slow = latencies.latency_count() - fast;
            slow.saturating_sub(counts.total.saturating_sub(counts.failed))
        })
    });
    older.sum()
}

/// Whether any interval since `since_ms` came close to the error rate `limit`. Returns `None` if the statistics do not reach back so
/// far.
pub(super) fn has_failed_since(
    live: &LiveStatisticsSnapshot,
    series: CountedSeries<'_>,
    since_ms: Millis,
    limit: f64,
) -> Option<bool> {
    let mut windows = live.fleet_windows().filter(|it| it.0.end > since_ms);
    (live.complete_from_ms() <= since_ms)
        .then(|| windows.any(|it| series.counts_in(it.1).error_rate() >= limit / 2.0))
}

/// The end of the last interval with requests before the first one from `since_ms` on that came close to the error rate `limit`.
pub(super) fn end_of_last_healthy_step(
    live: &LiveStatisticsSnapshot,
    series: CountedSeries<'_>,
    since_ms: Millis,
    limit: f64,
) -> Option<Millis> {
    let steps = live
        .fleet_windows()
        .map(|it| (it.0, series.counts_in(it.1)));
    let steps: Vec<_> = steps.filter(|it| it.1.total > 0).collect();
    let first_failing = steps
        .iter()
        .position(|it| it.0.start >= since_ms && it.1.error_rate() >= limit / 2.0)?;
    Some(steps[..first_failing].last()?.0.end)
}

/// Whether so many of the newest requests stayed well below `limit` that failures at `rate` would have shown.
pub(super) fn has_ended(
    live: &LiveStatisticsSnapshot,
    series: CountedSeries<'_>,
    rate: f64,
    limit: f64,
) -> bool {
    let steps: Vec<_> = live
        .fleet_windows()
        .map(|it| series.counts_in(it.1))
        .collect();
    let healthy = steps
        .iter()
        .rev()
        .take_while(|it| it.error_rate() < limit / 2.0);
    sum(healthy).successful() as f64 * rate >= MIN_EXPECTED_FAILURES
}

/// The counts of the newest run of failing intervals, if that run began within the last two minutes. The minutes then still have the
/// successes from before it, and so understate an outage.
pub(super) fn counts_since_recent_onset(
    live: &LiveStatisticsSnapshot,
    series: CountedSeries<'_>,
    limit: f64,
    now: Millis,
) -> Option<RequestCounts> {
    let steps = live
        .fleet_windows()
        .filter(|it| it.0.end + MAX_DISTANCE_MS > now);
    let mut steps: Vec<_> = steps.map(|it| series.counts_in(it.1)).collect();
    // After a time without requests, a quiet series' minutes reach back even further for their successes.
    let after_pause = (steps.first()?.total == 0).then_some(0);
    steps.retain(|it| it.total > 0);
    let last_healthy = steps.iter().rposition(|it| it.error_rate() < limit / 2.0);
    let first_failing = last_healthy.map(|it| it + 1).or(after_pause)?;
    // The first failing interval has successes too, so it counts only while the later ones have too few failures.
    let failing = &steps[first_failing..];
    [sum(failing.iter().skip(1)), sum(failing.iter())]
        .into_iter()
        .find(|it| it.failed as f64 >= MIN_EXPECTED_FAILURES)
}

/// The newest period of at least a minute between two failing intervals.
pub(super) fn last_pause(
    live: &LiveStatisticsSnapshot,
    series: CountedSeries<'_>,
    limit: f64,
) -> Option<Range<Millis>> {
    let failing = live
        .fleet_windows()
        .filter(|it| series.counts_in(it.1).error_rate() >= limit);
    let failing: Vec<_> = failing.map(|it| it.0).collect();
    let mut pauses = failing.windows(2).map(|it| it[0].end..it[1].start);
    pauses.rfind(|it| it.start + MINUTE_MS <= it.end)
}

/// The error rate in as many of the newest intervals as it takes to have `failures`.
pub(super) fn newest_error_rate(
    live: &LiveStatisticsSnapshot,
    series: CountedSeries<'_>,
    failures: u64,
) -> f64 {
    let steps: Vec<_> = live.fleet_windows().collect();
    let mut counts = RequestCounts::default();
    for (_, window) in steps.into_iter().rev() {
        counts += series.counts_in(window);
        if counts.failed >= failures {
            return counts.error_rate();
        }
    }
    0.0
}
