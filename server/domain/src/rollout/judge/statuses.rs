//! Findings about status codes: more 5xx, more redirects, and rejections that have disappeared.

use super::assessment::{
    FindingCertainty, FindingThreshold, MIN_BASELINE, ShareIncrease, ShareSeries,
};
use super::statistics::{CacheMissFailures, ShareMetric, count_responses, is_rejection};
use super::target::JudgeTarget;
use super::{FindingCollector, JudgeInput, JudgeNote, volume};
use crate::rollout::{FindingKind, FindingSubject, JUDGE_LEVEL, RequestShare, RolloutReason};
use crate::series::PackedSeries;

const ERROR_ODDS: f64 = 1.5;
/// A higher odds ratio is required without old nodes, because backends vary over time and no control group shows by how much.
const UNCONTROLLED_ERROR_ODDS: f64 = 1.8;
pub(super) const CLIENT_ERROR_ODDS: f64 = 1.8;
/// Redirects are normal responses, so only a large increase counts.
const REDIRECT_MARGIN: f64 = 0.2;
/// Rejections count as gone when they fall to a fifth.
const GONE_ODDS: f64 = 5.0;
/// A new route takes only some of an endpoint's requests, and so only some of its rejections.
const PARTLY_GONE_ODDS: f64 = 1.5;
/// A smaller drop in rejections may be a single client that has fixed its token.
const GONE_MARGIN: f64 = 0.003;
/// Upper bound on the share of failures that is attributed to a cold cache.
const MAX_COLD_SHARE: f64 = 0.9;
/// If old and switched nodes both fail at this share, the judge adds a note. If both increase by this share, it is an outage.
pub(super) const FAILING_SHARE: f64 = 0.05;
const MIN_FAILURES: u64 = 5;
/// A change has repaired an endpoint if this share of its requests succeeds instead of getting 4xx.
const MIN_REPAIRED_SHARE: f64 = 0.2;

pub(super) fn server_errors(series: &PackedSeries<'_>) -> RequestShare {
    admitted_share(|it| it / 100 == 5)(series)
}

/// The share of matching statuses among requests that were not rejected. Rejected requests never reach a backend, so a changed
/// validator or rate limit must not affect the share.
pub(super) fn admitted_share(
    is_wanted: impl Fn(u64) -> bool,
) -> impl Fn(&PackedSeries<'_>) -> RequestShare {
    move |series| RequestShare {
        count: count_responses(series, |it| !is_rejection(it) && is_wanted(it)),
        total: count_responses(series, |it| !is_rejection(it)),
    }
}

pub(super) fn failed_calls(series: &PackedSeries<'_>) -> RequestShare {
    let counter = |id| series.counters().find(|it| it.0 == id).map_or(0, |it| it.1);
    RequestShare {
        count: counter(PackedSeries::ERRORS).min(counter(PackedSeries::CALLS)),
        total: counter(PackedSeries::CALLS),
    }
}

pub(super) fn status_share(
    is_wanted: impl Fn(u64) -> bool,
) -> impl Fn(&PackedSeries<'_>) -> RequestShare {
    move |series| RequestShare {
        count: count_responses(series, &is_wanted),
        total: count_responses(series, |_| true),
    }
}

/// Judges each target, then the changed ones together as `pool`, because failures may be spread thinly.
pub(super) fn check_errors(
    input: &JudgeInput<'_>,
    targets: &[JudgeTarget<'_>],
    metric: ShareMetric<'_>,
    pool: FindingSubject,
    findings: &mut FindingCollector,
) {
    let threshold = |series: &ShareSeries, is_touched, floor| FindingThreshold {
        odds: if series.old_total().total >= MIN_BASELINE {
            ERROR_ODDS
        } else {
            UNCONTROLLED_ERROR_ODDS
        },
        margin: input.options.settings.error_margin(),
        floor,
        is_touched,
        follows_clients: false,
        starts_at_switch: true,
    };
    let (mut pooled, mut pooled_targets, mut unjudged) =
        (ShareSeries::default(), 0, RequestShare::default());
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
        // The previous day includes other versions and failed rollouts, so it is used only to show that the target worked, never
        // to tolerate failures.
        let day = target.statistics.day_share(metric);
        if baseline(&series).total < MIN_BASELINE && day.fraction() < FAILING_SHARE {
            series.past.push(day);
        }
        let (new, old) = (series.new_total(), baseline(&series));
        let is_expected = target.is_expected(input, FindingKind::Errors);
        let has_control = series.old_total().total >= MIN_BASELINE;
        let mut threshold = threshold(&series, impact.is_changed, cold_cache_floor(target, metric));
        let repaired = repaired_client_errors(target);
        threshold.margin += repaired.unwrap_or(0.0);
        if let Some(found) = series.assess(threshold, findings.context) {
            // Without old nodes, new failures of an unchanged endpoint are more likely caused by its backend.
            if impact.is_changed || (has_control && !impact.has_cache) {
                let (subject, new, old) = (subject.clone(), found.new, found.baseline);
                findings.add(
                    RolloutReason::Errors { subject, new, old },
                    found.certainty,
                    is_expected,
                );
            }
        } else if let Some(old) = failed_alike(&series)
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
                    is_expected,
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
    let is_expected = input.accepts(FindingKind::Errors, Some(&pool));
    let found = pooled.assess(threshold(&pooled, true, 0.0), findings.context);
    if let Some(found) = found.filter(|_| pooled_targets > 1) {
        let (subject, new, old) = (pool.clone(), found.new, found.baseline);
        findings.add(
            RolloutReason::Errors { subject, new, old },
            found.certainty,
            is_expected,
        );
    }
    if !findings.has_baseline && mostly_fails(unjudged, MIN_BASELINE) {
        let (subject, new, old) = (pool, unjudged, RequestShare::default());
        findings.add(
            RolloutReason::Errors { subject, new, old },
            FindingCertainty::Confirmed,
            is_expected,
        );
    }
}

/// The share of requests that succeed instead of getting 4xx, as after a mistyped `url_pattern` is corrected. The baselines do not
/// show how often their backend usually fails them.
fn repaired_client_errors(target: &JudgeTarget<'_>) -> Option<f64> {
    if !target.impact.is_changed {
        return None;
    }
    let decrease = |is_wanted: fn(u64) -> bool| {
        let series = target.statistics.series(&admitted_share(is_wanted));
        let baselines = [series.old_total(), series.past_total()].into_iter();
        let baselines = baselines.filter(|it| it.total >= MIN_BASELINE);
        Some(
            baselines.map(RequestShare::fraction).reduce(f64::min)? - series.new_total().fraction(),
        )
    };
    let repaired = decrease(|it| it / 100 == 4)?.min(decrease(|it| it >= 400)?);
    (repaired >= MIN_REPAIRED_SHARE).then_some(repaired)
}

/// Returns the baseline's failure share if requests fail everywhere: on the switched nodes, on the old nodes, and before the
/// switch.
pub(super) fn failed_alike(series: &ShareSeries) -> Option<RequestShare> {
    let baselines = [series.old_total(), series.at_switch()];
    let mut baselines = baselines.into_iter().filter(|it| it.total >= MIN_BASELINE);
    let reference = baselines.clone().next().unwrap_or(baseline(series));
    let is_alike = baselines.all(|it| it.fraction() >= FAILING_SHARE) && is_failing(reference);
    (is_alike && is_failing(series.new_total())).then_some(reference)
}

/// The share of failures to tolerate because a cold cache exposes backend failures that a warm one hides.
pub(super) fn cold_cache_floor(target: &JudgeTarget<'_>, metric: ShareMetric<'_>) -> f64 {
    if !target.impact.has_cache {
        return 0.0;
    }
    let CacheMissFailures { baseline, new } = target.statistics.failures_of_misses(metric);
    // Twice the usual share of the misses may fail. If the baseline has no misses, the usual share is taken as one half
    // (Laplace's rule).
    let tolerated = 2.0 * (baseline.count + 1) as f64 / (baseline.total + 2) as f64;
    let tolerated = if baseline.count == 0 {
        tolerated.min(MAX_COLD_SHARE)
    } else {
        tolerated
    };
    let requests = target.statistics.series(metric).new_total().total.max(1);
    (tolerated * new.total as f64 / requests as f64).min(MAX_COLD_SHARE)
}

pub(super) fn baseline(series: &ShareSeries) -> RequestShare {
    series.old_total() + series.past_total()
}

fn is_failing(share: RequestShare) -> bool {
    share.count >= MIN_FAILURES && share.fraction() >= FAILING_SHARE
}

pub(super) fn mostly_fails(share: RequestShare, min_requests: u64) -> bool {
    share.total >= min_requests && share.fraction() > 0.5
}

/// Detects an increase in redirects. A redirect loop, such as from `ssl_redirect` behind a load balancer that terminates TLS,
/// would otherwise look healthy.
pub(super) fn check_redirects(
    input: &JudgeInput<'_>,
    targets: &[JudgeTarget<'_>],
    findings: &mut FindingCollector,
) {
    if input.state.meta().feature_level < JUDGE_LEVEL {
        return;
    }
    let threshold = FindingThreshold {
        odds: CLIENT_ERROR_ODDS,
        margin: REDIRECT_MARGIN,
        floor: 0.0,
        is_touched: true,
        follows_clients: true,
        starts_at_switch: true,
    };
    let mut test = |subject: FindingSubject, series: &ShareSeries, is_expected| {
        if let Some(found) = series.assess(threshold, findings.context) {
            let (new, old) = (found.new, found.baseline);
            findings.add(
                RolloutReason::Redirects { subject, new, old },
                found.certainty,
                is_expected,
            );
        }
    };
    let redirected = admitted_share(|it| it / 100 == 3 && it != 304);
    let mut pooled = ShareSeries::default();
    for target in targets
        .iter()
        .filter(|it| it.impact.is_changed && !it.impact.is_added)
    {
        let series = target.failures(&redirected);
        let is_expected = target.is_expected(input, FindingKind::Redirects);
        test(target.subject.clone(), &series, is_expected);
        if !is_expected {
            pooled.add(&series);
        }
    }
    let all = FindingSubject::AllEndpoints;
    let is_expected = input.accepts(FindingKind::Redirects, Some(&all));
    test(all, &pooled, is_expected);
}

/// Detects a lost validator or rate limit, which would otherwise look healthy. Neither can be lost unless its configuration has
/// changed.
pub(super) fn check_rejections_gone(
    input: &JudgeInput<'_>,
    targets: &[JudgeTarget<'_>],
    findings: &mut FindingCollector,
) {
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
                let is_expected = target.is_expected(input, FindingKind::RejectionsGone);
                findings.add(reason, found.certainty, is_expected);
            }
        }
    }
}

/// The new and old shares to report. They cover all rejections, as in the comparison's table, or only the lost kind if other
/// rejections have replaced it.
fn reported_rejections(
    target: &JudgeTarget<'_>,
    admitted: ShareIncrease,
) -> (RequestShare, RequestShare) {
    let all = target.statistics.series(&status_share(is_rejection));
    let new = all.new_total();
    let mut baselines = [all.old_total(), all.past_total()].into_iter();
    match baselines.find(|it| it.total >= MIN_BASELINE && it.fraction() > new.fraction()) {
        Some(old) => (new, old),
        None => (admitted.new.inverted(), admitted.baseline.inverted()),
    }
}

/// Detects an undeclared removal of an endpoint whose clients reach only the old nodes, as with sticky connections.
pub(super) fn removed_in_use(
    input: &JudgeInput<'_>,
    targets: &[JudgeTarget<'_>],
) -> Option<RolloutReason> {
    if input.state.meta().feature_level < JUDGE_LEVEL {
        return None;
    }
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
