//! Detects latency regressions. A latency limit is derived from the baseline for each percentile. The p99, for example, is too
//! high when significantly more than 1 % of the requests exceed its limit.

use std::collections::BTreeMap;

use super::assessment::{FindingThreshold, MIN_BASELINE, RatioIncrease, RatioTimeSeries};
use super::statistics::{LatencyDistributions, RatioMetric, cache_misses, merged};
use super::statuses::{failed_calls, server_errors};
use super::target::JudgeTarget;
use super::{FindingCollector, JudgeInput};
use crate::rollout::{FindingSubject, RequestRatio, RolloutReason};
use crate::series::{MergedSeries, PackedSeries};

/// The percentiles to compare. The lower ones find a slowdown that a heavy tail or a small sample hides from the p99.
const PERCENTILES: [u8; 3] = [99, 90, 50];
const SLOW_ODDS: f64 = 2.0;
const MIN_MISSES: u64 = 20;
/// For a cached endpoint, the baseline latency is this quantile of the cache misses. A finding requires that at least the
/// fraction `SLOW_MISS_SHARE` of the misses is too slow.
const MISS_QUANTILE: f64 = 0.95;
const SLOW_MISS_SHARE: f64 = 0.1;
/// If the success rate exceeds the baseline's by this much, a higher latency is not a finding, because the baseline's error
/// responses were fast.
const MAX_SUCCESS_INCREASE: f64 = 0.1;
/// An endpoint or a backend counts as repaired by the change when its failure rate falls by this much, which can move the p99.
const MIN_REPAIRED_SHARE: f64 = 0.01;
/// Requests that succeed only with the change are allowed to be slow. Their fraction is only an estimate, so twice that fraction is
/// tolerated. This constant caps the extra tolerance.
const MAX_REPAIR_ALLOWANCE: f64 = 0.2;

/// One latency percentile of one endpoint, with and without the change.
struct PercentileComparison {
    series: RatioTimeSeries,
    /// The fraction of requests that may exceed the latency limit without causing a finding.
    floor: f64,
    new_ms: f64,
    baseline_ms: f64,
}

pub(super) fn check(
    input: &JudgeInput<'_>,
    targets: &[JudgeTarget<'_>],
    backends: &[JudgeTarget<'_>],
    findings: &mut FindingCollector,
) {
    let repaired_backends = repaired_backends(backends);
    for target in targets {
        let (impact, latencies) = (&target.impact, target.statistics.latencies());
        let has_control = latencies.old.latency_count() >= MIN_BASELINE;
        // Skip a cached endpoint whose backends are unchanged, because a cold cache is slow. If there are no old nodes to compare
        // with, also skip an unchanged endpoint, because a slowdown may come from its backend.
        if (impact.has_cache && !impact.backends_changed) || !(impact.is_changed || has_control) {
            continue;
        }
        let repaired = repaired_requests(target, &repaired_backends);
        let mut found = Vec::new();
        for percentile in PERCENTILES {
            let Some(mut it) = measure(input, target, &latencies, percentile) else {
                continue;
            };
            if let Some(repaired) = repaired {
                it.floor += repaired + repaired.min(MAX_REPAIR_ALLOWANCE);
            }
            if let Some(difference) = assess(&it.series, it.floor, impact.is_changed, findings) {
                let reason = reason(
                    target.subject.clone(),
                    percentile,
                    it.new_ms,
                    it.baseline_ms,
                );
                found.push((reason, difference.certainty));
            }
        }
        if let Some((reason, certainty)) = found.into_iter().rev().max_by_key(|it| it.1) {
            findings.add(reason, certainty);
        }
    }
}

/// For each endpoint (path and method), the largest drop in failure rate that the change brings to one of its backends.
fn repaired_backends<'a>(backends: &[JudgeTarget<'a>]) -> BTreeMap<(&'a str, &'a str), f64> {
    let mut shares = BTreeMap::<_, f64>::new();
    for backend in backends {
        let Some(share) = repaired_share(backend, &failed_calls) else {
            continue;
        };
        for endpoint in &backend.endpoints {
            let highest = shares.entry(*endpoint).or_default();
            *highest = highest.max(share);
        }
    }
    shares
}

/// Returns the share of an endpoint's requests that the change repairs, meaning that they fail without it and succeed with it.
/// Those requests are exempt from the latency limit, while the others must not get slower.
///
/// A repair can raise latency in two ways. If a timeout was too short, the baseline lacks its slowest requests. And an endpoint
/// with several backends responds quickly, with 200, while one backend is down or exceeds that timeout.
fn repaired_requests(
    target: &JudgeTarget<'_>,
    repaired_backends: &BTreeMap<(&str, &str), f64>,
) -> Option<f64> {
    if !target.impact.is_changed {
        return None;
    }
    let backend_shares =
        (target.endpoints.iter()).filter_map(|it| repaired_backends.get(it).copied());
    let own = repaired_share(target, &server_errors);
    backend_shares.chain(own).reduce(f64::max)
}

/// Returns how much the change has lowered the target's failure rate. Returns `None` unless the rate fell to a third, and by at
/// least [`MIN_REPAIRED_SHARE`], compared with both the old nodes and the time before the switch.
fn repaired_share(target: &JudgeTarget<'_>, failures: RatioMetric<'_>) -> Option<f64> {
    let series = target.statistics.series(failures);
    let new = series.new_total();
    let baselines = [series.old_total(), series.past_total()].into_iter();
    let baselines = baselines
        .filter(|it| it.total >= MIN_BASELINE)
        .map(RequestRatio::fraction);
    let lowest = baselines.clone().reduce(f64::min)?;
    let highest = baselines.reduce(f64::max)?;
    let is_repaired = new.total >= MIN_BASELINE
        && lowest >= (new.fraction() + MIN_REPAIRED_SHARE).max(3.0 * new.fraction());
    is_repaired.then_some(highest - new.fraction())
}

/// Compares one latency percentile of the switched nodes with its baseline. Returns `None` if the two are not comparable.
fn measure(
    input: &JudgeInput<'_>,
    target: &JudgeTarget<'_>,
    latencies: &LatencyDistributions,
    percentile: u8,
) -> Option<PercentileComparison> {
    let LatencyDistributions { new, old, past } = latencies;
    let successes =
        |it: &MergedSeries| (it.class(2) + it.class(3)) as f64 / it.requests().max(1) as f64;
    let mut baselines = [old, past].into_iter().filter(|it| it.latency_count() > 0);
    let tolerance = if percentile == 99 {
        0.5
    } else {
        MAX_SUCCESS_INCREASE
    };
    if baselines.any(|it| successes(new) >= successes(it) + tolerance) {
        return None;
    }
    // Compare the p50 and p90 only if the switched nodes' own pre-switch latencies are known. Nodes in a distant zone are slower
    // anyway, which the fleet's p99 reflects but its median does not.
    let has_own_past = past.latency_count() >= MIN_BASELINE && !input.history.is_borrowed;
    if percentile < 99 && !has_own_past {
        return None;
    }
    let level = f64::from(percentile) / 100.0;
    let baseline_of = |it: &MergedSeries| {
        if target.impact.has_cache {
            miss_latency_ms(it)
        } else {
            it.quantile(level)
        }
    };
    let exceeding = |baseline_ms: f64| {
        let limit = input.options.settings.latency_limit_ms(baseline_ms);
        target.statistics.warm_series(&|packed: &PackedSeries<'_>| {
            let latencies = merged([packed]);
            let total = latencies.latency_count();
            let count = total - latencies.cumulative(&[limit])[0];
            RequestRatio { count, total }
        })
    };
    let (old_ms, past_ms) = (baseline_of(old), baseline_of(past));
    // Exclude backend stalls from the baseline: a stall of a few seconds inflates the old nodes' p99 for the whole window, and
    // would mask a lasting slowdown.
    let without_stalls = |old_ms: f64| {
        let usual_ms = past_ms.filter(|it| *it < old_ms).or(old.quantile(0.5))?;
        let may_have_stalled = old_ms > input.options.settings.latency_limit_ms(usual_ms);
        let series = (target.impact.is_changed && may_have_stalled).then(|| exceeding(usual_ms))?;
        baseline_of(
            &target
                .statistics
                .old_latencies_in(series.incident_free_indexes()),
        )
    };
    let old_ms = old_ms.map(|it| without_stalls(it).unwrap_or(it));
    let new_ms = new.quantile(level)?;
    let lowest_ms = old_ms.into_iter().chain(past_ms).reduce(f64::min)?;
    if new_ms <= input.options.settings.latency_limit_ms(lowest_ms) && !target.impact.is_changed {
        return None;
    }
    let mut baseline_ms = old_ms.unwrap_or(lowest_ms);
    let mut series = exceeding(baseline_ms);
    let is_past_relevant = !series.past.is_empty() && !series.has_past_incident();
    if let Some(past_ms) = past_ms.filter(|it| *it > baseline_ms && is_past_relevant) {
        (baseline_ms, series) = (past_ms, exceeding(past_ms));
    }
    let mut floor = tail_share(percentile);
    if target.impact.has_cache {
        let misses = target.statistics.warm_misses();
        floor = floor.max(SLOW_MISS_SHARE * misses.fraction());
    }
    Some(PercentileComparison {
        series,
        floor,
        new_ms,
        baseline_ms,
    })
}

/// Estimates the latency of cache misses, which are the slowest requests of a warm cache and all requests of a cold one. Returns
/// `None` for too few misses, which would understate the spread.
fn miss_latency_ms(latencies: &MergedSeries) -> Option<f64> {
    let misses = cache_misses(latencies);
    let miss_share = misses as f64 / latencies.latency_count().max(1) as f64;
    let level = 1.0 - (1.0 - MISS_QUANTILE) * miss_share;
    latencies.quantile(level).filter(|_| misses >= MIN_MISSES)
}

/// The fraction of requests that are slower than this percentile, such as 0.01 for the p99.
fn tail_share(percentile: u8) -> f64 {
    1.0 - f64::from(percentile) / 100.0
}

fn assess(
    series: &RatioTimeSeries,
    floor: f64,
    is_touched: bool,
    findings: &FindingCollector,
) -> Option<RatioIncrease> {
    let threshold = FindingThreshold {
        odds: SLOW_ODDS,
        margin: 0.0,
        floor,
        is_touched,
        follows_clients: false,
        starts_at_switch: false,
    };
    series.assess(threshold, findings.context)
}

fn reason(subject: FindingSubject, percentile: u8, new_ms: f64, old_ms: f64) -> RolloutReason {
    let (new_ms, old_ms) = (new_ms.round() as u64, old_ms.round() as u64);
    if percentile == 99 {
        return RolloutReason::Slow {
            subject,
            new_p99_ms: new_ms,
            old_p99_ms: old_ms,
        };
    }
    RolloutReason::SlowPercentile {
        subject,
        percentile,
        new_ms,
        old_ms,
    }
}
