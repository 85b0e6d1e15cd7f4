//! Detects regressions in status codes: more 5xx, and 401, 403 or 429 responses that have disappeared.

use super::assessment::{
    FindingCertainty, FindingThreshold, MIN_BASELINE, RatioIncrease, RatioTimeSeries,
};
use super::statistics::{CacheMissFailureRatios, RatioMetric, count_responses, is_rejection};
use super::target::JudgeTarget;
use super::{FindingCollector, JudgeInput, JudgeNote, volume};
use crate::rollout::{FindingKind, FindingSubject, RequestRatio, RolloutReason};
use crate::series::PackedSeries;

pub(super) const ERROR_ODDS: f64 = 1.5;
pub(super) const CLIENT_ERROR_ODDS: f64 = 1.8;
/// An access check or rate limit counts as lost when its 401, 403 or 429 responses fall to about a fifth of the baseline.
const GONE_ODDS: f64 = 5.0;
/// Replaces `GONE_ODDS` when a new route takes over some of an endpoint's requests, because only some of its 401, 403 or 429
/// responses can then disappear.
const PARTLY_GONE_ODDS: f64 = 1.5;
/// Minimum drop in the fraction of 401, 403 or 429 responses for a finding. A smaller drop may be a single client that has fixed
/// its token.
const GONE_MARGIN: f64 = 0.003;
/// Upper bound on the failure rate that is tolerated because a switched node's cache is cold.
const MAX_COLD_SHARE: f64 = 0.9;
/// If old and switched nodes both fail this fraction of their requests, the judge adds a note. If both failure rates rise by this
/// much, it assumes a backend outage.
pub(super) const FAILING_SHARE: f64 = 0.05;
const MIN_FAILURES: u64 = 5;
/// A change counts as having repaired an endpoint if this share of its requests got 4xx without the change and succeeds with it.
const MIN_REPAIRED_SHARE: f64 = 0.2;

pub(super) fn server_errors(series: &PackedSeries<'_>) -> RequestRatio {
    admitted_share(|it| it / 100 == 5)(series)
}

/// Builds a metric for the fraction of responses whose status satisfies `is_wanted`, ignoring 401, 403 and 429. Those requests
/// never reach a backend, so a changed validator or rate limit must not affect the metric.
pub(super) fn admitted_share(
    is_wanted: impl Fn(u64) -> bool,
) -> impl Fn(&PackedSeries<'_>) -> RequestRatio {
    move |series| RequestRatio {
        count: count_responses(series, |it| !is_rejection(it) && is_wanted(it)),
        total: count_responses(series, |it| !is_rejection(it)),
    }
}

pub(super) fn failed_calls(series: &PackedSeries<'_>) -> RequestRatio {
    let counter = |id| series.counters().find(|it| it.0 == id).map_or(0, |it| it.1);
    RequestRatio {
        count: counter(PackedSeries::ERRORS).min(counter(PackedSeries::CALLS)),
        total: counter(PackedSeries::CALLS),
    }
}

pub(super) fn status_share(
    is_wanted: impl Fn(u64) -> bool,
) -> impl Fn(&PackedSeries<'_>) -> RequestRatio {
    move |series| RequestRatio {
        count: count_responses(series, &is_wanted),
        total: count_responses(series, |_| true),
    }
}

/// Tests each endpoint or backend for an increase in failures. Then tests the changed ones together, reported as `pool`, because
/// failures may be spread thinly.
pub(super) fn check_errors<'t, 'a: 't>(
    input: &JudgeInput<'_>,
    targets: impl IntoIterator<Item = &'t JudgeTarget<'a>>,
    metric: RatioMetric<'_>,
    pool: FindingSubject,
    findings: &mut FindingCollector,
) {
    let threshold = |is_touched, floor| FindingThreshold {
        odds: ERROR_ODDS,
        margin: input.options.settings.error_margin(),
        floor,
        is_touched,
        follows_clients: false,
        starts_at_switch: true,
    };
    let (mut pooled, mut pooled_targets, mut unjudged) =
        (RatioTimeSeries::default(), 0, RequestRatio::default());
    for target in targets {
        let (impact, subject) = (&target.impact, target.subject.clone());
        let mut series = target.failures(metric);
        if !impact.is_changed && volume::are_failures_additional(&series) {
            let new = series.new_total();
            findings
                .notes
                .push(JudgeNote::AdditionalRequests { subject, new });
            continue;
        }
        // If the baseline has too few requests, add the previous day's traffic, but only if it was healthy. That day includes
        // other versions and failed rollouts, whose failures must not excuse new ones.
        let day = target.statistics.day_share(metric);
        if baseline(&series).total < MIN_BASELINE && day.fraction() < FAILING_SHARE {
            series.past.push(day);
        }
        let (new, old) = (series.new_total(), baseline(&series));
        let is_expected = target.is_expected(input, FindingKind::Errors);
        let has_control = series.old_total().total >= MIN_BASELINE;
        let mut threshold = threshold(impact.is_changed, cold_cache_floor(target, metric));
        let repaired = repaired_client_errors(target);
        threshold.margin += repaired.unwrap_or(0.0);
        if let Some(found) = series.assess(threshold, findings.context) {
            // Without old nodes, new failures of an unchanged endpoint are more likely caused by its backend.
            if impact.is_changed || (has_control && !impact.has_cache) {
                let (subject, new, old) = (subject.clone(), found.new, found.baseline);
                findings.add(RolloutReason::Errors { subject, new, old }, found.certainty);
            }
        } else if let Some(old) = preexisting_failure_ratio(&series)
            .filter(|_| pool == FindingSubject::AllEndpoints && !target.has_retired_requests())
        {
            let subject = subject.clone();
            findings
                .notes
                .push(JudgeNote::FailsAlike { subject, new, old });
        }
        if old.total < MIN_BASELINE && old.count == 0 {
            if !is_expected {
                unjudged = unjudged + new;
            }
            let outside_outages = if impact.is_added {
                findings.outside_outages(&series)
            } else {
                new
            };
            if findings.has_baseline
                && impact.is_changed
                && mostly_fails(outside_outages, MIN_BASELINE)
            {
                findings.add(
                    RolloutReason::Errors { subject, new, old },
                    FindingCertainty::Confirmed,
                );
            } else if old.total == 0 && is_failing(new) && pool == FindingSubject::AllEndpoints {
                findings.notes.push(JudgeNote::NoBaseline { subject, new });
            }
        }
        let is_comparable = !impact.is_added && !impact.has_cache && !is_failing(old);
        if impact.is_changed && is_comparable && !is_expected && repaired.is_none() {
            pooled.add(&series);
            pooled_targets += 1;
        }
    }
    let found = pooled.assess(threshold(true, 0.0), findings.context);
    if let Some(found) = found.filter(|_| pooled_targets > 1) {
        let (subject, new, old) = (pool.clone(), found.new, found.baseline);
        findings.add(RolloutReason::Errors { subject, new, old }, found.certainty);
    }
    if !findings.has_baseline && mostly_fails(unjudged, MIN_BASELINE) {
        let (subject, new, old) = (pool, unjudged, RequestRatio::default());
        findings.add(
            RolloutReason::Errors { subject, new, old },
            FindingCertainty::Confirmed,
        );
    }
}

/// The fraction of requests that got 4xx without the change and succeed with it, as after a mistyped `url_pattern` is corrected.
/// The usual 5xx rate of these requests is unknown.
fn repaired_client_errors(target: &JudgeTarget<'_>) -> Option<f64> {
    if !target.impact.is_changed {
        return None;
    }
    let decrease = |is_wanted: fn(u64) -> bool| {
        let series = target.statistics.series(&admitted_share(is_wanted));
        let baselines = [series.old_total(), series.past_total()].into_iter();
        let baselines = baselines.filter(|it| it.total >= MIN_BASELINE);
        Some(
            baselines.map(RequestRatio::fraction).reduce(f64::min)? - series.new_total().fraction(),
        )
    };
    let repaired = decrease(|it| it / 100 == 4)?.min(decrease(|it| it >= 400)?);
    (repaired >= MIN_REPAIRED_SHARE).then_some(repaired)
}

/// Returns the baseline's failure share if requests fail everywhere: on the switched nodes, on the old nodes, and before the
/// switch.
pub(super) fn preexisting_failure_ratio(series: &RatioTimeSeries) -> Option<RequestRatio> {
    let baselines = [series.old_total(), series.at_switch()];
    let mut baselines = baselines.into_iter().filter(|it| it.total >= MIN_BASELINE);
    let reference = baselines.clone().next().unwrap_or(baseline(series));
    let is_alike = baselines.all(|it| it.fraction() >= FAILING_SHARE) && is_failing(reference);
    (is_alike && is_failing(series.new_total())).then_some(reference)
}

/// The share of failures to tolerate because a cold cache exposes backend failures that a warm one hides.
pub(super) fn cold_cache_floor(target: &JudgeTarget<'_>, metric: RatioMetric<'_>) -> f64 {
    if !target.impact.has_cache {
        return 0.0;
    }
    let CacheMissFailureRatios { baseline, new } = target.statistics.failures_of_misses(metric);
    // Tolerate twice the baseline's failure rate among cache misses. If the baseline has no misses, that rate is taken as one
    // half (Laplace's rule).
    let tolerated = 2.0 * (baseline.count + 1) as f64 / (baseline.total + 2) as f64;
    let tolerated = if baseline.count == 0 {
        tolerated.min(MAX_COLD_SHARE)
    } else {
        tolerated
    };
    let requests = target.statistics.series(metric).new_total().total.max(1);
    (tolerated * new.total as f64 / requests as f64).min(MAX_COLD_SHARE)
}

pub(super) fn baseline(series: &RatioTimeSeries) -> RequestRatio {
    series.old_total() + series.past_total()
}

fn is_failing(share: RequestRatio) -> bool {
    share.count >= MIN_FAILURES && share.fraction() >= FAILING_SHARE
}

pub(super) fn mostly_fails(share: RequestRatio, min_requests: u64) -> bool {
    share.total >= min_requests && share.fraction() > 0.5
}

/// Detects a lost validator or rate limit, which would otherwise look healthy. Neither can be lost unless its configuration has
/// changed.
pub(super) fn check_rejections_gone(targets: &[JudgeTarget<'_>], findings: &mut FindingCollector) {
    let threshold = FindingThreshold {
        odds: GONE_ODDS,
        margin: GONE_MARGIN,
        floor: 0.0,
        is_touched: true,
        follows_clients: true,
        starts_at_switch: true,
    };
    for target in targets {
        let threshold = FindingThreshold {
            odds: if target.impact.is_shadowed {
                PARTLY_GONE_ODDS
            } else {
                GONE_ODDS
            },
            ..threshold
        };
        // 403 is also tested alone, because a lost role check removes the 403 responses but not the 401.
        let kinds: [(bool, &[u64]); 3] = [
            (target.impact.access_changed, &[401, 403]),
            (target.impact.access_changed, &[403]),
            (target.impact.limit_changed, &[429]),
        ];
        for (_, statuses) in kinds.into_iter().filter(|it| it.0) {
            let admitted = status_share(|it| !statuses.contains(&it));
            let series = target.statistics.series(&admitted);
            if let Some(found) = series.assess(threshold, findings.context) {
                let (new, old) = reported_rejections(target, found);
                let subject = target.subject.clone();
                let reason = RolloutReason::RejectionsGone { subject, new, old };
                findings.add(reason, found.certainty);
            }
        }
    }
}

/// Returns the fractions of 401, 403 and 429 responses with and without the change, for the finding's message. They cover all
/// three statuses, like the stored metrics, unless that sum has not fallen. Then they cover only the statuses that disappeared.
fn reported_rejections(
    target: &JudgeTarget<'_>,
    admitted: RatioIncrease,
) -> (RequestRatio, RequestRatio) {
    let all = target.statistics.series(&status_share(is_rejection));
    let new = all.new_total();
    let mut baselines = [all.old_total(), all.past_total()].into_iter();
    match baselines.find(|it| it.total >= MIN_BASELINE && it.fraction() > new.fraction()) {
        Some(old) => (new, old),
        None => (admitted.new.inverted(), admitted.baseline.inverted()),
    }
}

/// Detects a removed endpoint that clients still use on the old nodes, unless the publisher declared the removal. With sticky
/// connections, those clients may never reach a switched node.
pub(super) fn removed_in_use(
    input: &JudgeInput<'_>,
    targets: &[JudgeTarget<'_>],
) -> Option<RolloutReason> {
    let mut removed = targets.iter().filter(|it| it.impact.is_removed);
    removed.find_map(|target| {
        let kinds = [FindingKind::Removed, FindingKind::ClientErrors];
        let is_expected = kinds.into_iter().any(|it| target.is_expected(input, it));
        let series = target.statistics.series(&status_share(|it| it < 400));
        let (subject, requests) = (target.subject.clone(), series.old_total().count);
        (requests >= MIN_FAILURES && !is_expected)
            .then_some(RolloutReason::RemovedInUse { subject, requests })
    })
}
