//! Detects a change that overloads a backend which both versions call. The old nodes then suffer too, and often more, because
//! `concurrent_calls` or retries hide the failures on the switched nodes. No comparison of the two sides can show this, so the
//! test is whether the switched nodes make more calls while the old nodes get worse results than before.

use super::assessment::{FindingCertainty, MIN_BASELINE, OldAndNewRatio, RatioTimeSeries};
use super::outage::is_down;
use super::statistics::{JudgeTargetStatistics, count_responses, merged};
use super::statuses::{FAILING_SHARE, failed_calls};
use super::target::JudgeTarget;
use super::{FindingCollector, JudgeInput};
use crate::rollout::{FindingKind, RequestRatio, RolloutReason};
use crate::series::PackedSeries;

/// The switched nodes must make this many times as many calls per request as in each baseline.
const MIN_CALL_FACTOR: f64 = 1.4;
/// The backend must be impaired for this long, which rules out a burst and the refill of a cold cache.
const MIN_DURATION_MS: u64 = 30_000;
/// A backend that becomes impaired later than this after the switch may have an unrelated outage.
const MAX_ONSET_MS: u64 = 40_000;
/// The backend counts as slow if this share of the calls exceeds the latency limit for its earlier p90.
const SLOW_SHARE: f64 = 0.5;
const USUAL_QUANTILE: f64 = 0.9;

/// Adds a finding for each backend that has been impaired since the switch. If the failures began later, returns a reason to
/// pause the rollout instead.
pub(super) fn check(
    input: &JudgeInput<'_>,
    backends: &[JudgeTarget<'_>],
    totals: &JudgeTargetStatistics<'_>,
    findings: &mut FindingCollector,
) -> Option<RolloutReason> {
    let length = MIN_DURATION_MS.div_ceil(input.interval_ms) as usize;
    let first_recent = input.intervals.len().checked_sub(length)?;
    let mut outage = None;
    for backend in backends.iter().filter(|it| it.impact.is_changed) {
        let Some(factor) = call_factor(backend, totals, first_recent) else {
            continue;
        };
        let failures = (None, Some(backend.statistics.series(&failed_calls)));
        for (slower_than_ms, series) in [failures, slow_calls(input, backend).unzip()] {
            let (kind, min_share) = match slower_than_ms {
                None => (FindingKind::Errors, FAILING_SHARE),
                Some(_) => (FindingKind::Slow, SLOW_SHARE),
            };
            let Some(found) = series.and_then(|it| impairment(&it, first_recent, min_share)) else {
                continue;
            };
            let is_expected = backend.is_expected(input, kind);
            let OldAndNewRatio { old, new } = found.recent;
            if began_with_switch(input, found.first_interval) {
                let reason = RolloutReason::Overload {
                    subject: backend.subject.clone(),
                    calls_percent: (factor * 100.0).round() as u64,
                    slower_than_ms,
                    now: old,
                    before: found.before,
                };
                findings.add(reason, FindingCertainty::Confirmed);
            } else if kind == FindingKind::Errors && !is_expected {
                outage.get_or_insert(RolloutReason::Backend { new, old });
            }
        }
    }
    outage
}

/// How many times as often the switched nodes have recently called the backend per request as in the higher baseline. Returns
/// `None` below [`MIN_CALL_FACTOR`].
fn call_factor(
    backend: &JudgeTarget<'_>,
    totals: &JudgeTargetStatistics<'_>,
    first_recent: usize,
) -> Option<f64> {
    let only_total = |total| RequestRatio { count: 0, total };
    let calls = (backend.statistics).series(&|it| only_total(failed_calls(it).total));
    let requests = totals.series(&|it| only_total(count_responses(it, |_| true)));
    let per_request = |calls: RequestRatio, requests: RequestRatio| {
        (calls.total >= MIN_BASELINE).then(|| calls.total as f64 / requests.total.max(1) as f64)
    };
    let [recent_calls, recent_requests] = [&calls, &requests].map(|it| it.since(first_recent));
    let old = per_request(recent_calls.old, recent_requests.old)?;
    let past = per_request(calls.past_total(), requests.past_total())?;
    let factor = per_request(recent_calls.new, recent_requests.new)? / old.max(past);
    (factor >= MIN_CALL_FACTOR).then_some(factor)
}

/// The latency limit for the backend, and the share of its calls that exceed it.
fn slow_calls(input: &JudgeInput<'_>, backend: &JudgeTarget<'_>) -> Option<(u64, RatioTimeSeries)> {
    let usual_ms = backend
        .statistics
        .fleet_latencies_before()
        .quantile(USUAL_QUANTILE)?;
    let limit_ms = input.options.settings.latency_limit_ms(usual_ms);
    let series = backend.statistics.series(&|packed: &PackedSeries<'_>| {
        let latencies = merged([packed]);
        let total = latencies.latency_count();
        let count = total - latencies.cumulative(&[limit_ms])[0];
        RequestRatio { count, total }
    });
    Some((limit_ms.round() as u64, series))
}

/// A lasting rise of failed or slow calls on the old nodes.
struct Impairment {
    recent: OldAndNewRatio,
    before: RequestRatio,
    first_interval: usize,
}

fn impairment(series: &RatioTimeSeries, first_recent: usize, min_share: f64) -> Option<Impairment> {
    let (recent, before) = (series.since(first_recent), series.peers_past);
    let threshold = before.fraction() + (recent.old.fraction() - before.fraction()) / 4.0;
    let is_high = |it: &OldAndNewRatio| it.old.fraction() > threshold;
    let is_impaired = before.total >= MIN_BASELINE
        && !series.rose_before_switch()
        && recent.old.fraction() >= min_share
        && is_down(recent.old, before)
        && series.intervals[first_recent..].iter().all(is_high);
    let last_healthy = series.intervals.iter().rposition(|it| !is_high(it));
    is_impaired.then(|| Impairment {
        recent,
        before,
        first_interval: last_healthy.map_or(0, |it| it + 1),
    })
}

/// Whether the interval directly follows the latest switch. A window also restarts after a pause or a failover.
fn began_with_switch(input: &JudgeInput<'_>, interval: usize) -> bool {
    let mut orders = input.rollout.members().filter_map(|it| it.ordered);
    let onset_ms = input.since_ms + interval as u64 * input.interval_ms;
    orders.any(|(_, ordered_ms)| onset_ms < ordered_ms + MAX_ONSET_MS)
}
