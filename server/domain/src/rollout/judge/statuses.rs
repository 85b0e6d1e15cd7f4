//! Findings about status codes: more 5xx, redirects, and rejections that are gone.

use super::assessment::{Certainty, Difference, MIN_BASELINE, Series, Threshold};
use super::statistics::{Metric, MissFailures, count, is_rejection};
use super::target::Target;
use super::{Case, Findings, Note, volume};
use crate::rollout::{FindingKind, JUDGE_LEVEL, Reason, Share, Subject};
use crate::series::Cells;

const ERROR_ODDS: f64 = 1.5;
/// Backends vary over time. Without old nodes, nothing shows by how much they do now.
const UNCONTROLLED_ERROR_ODDS: f64 = 1.8;
pub(super) const CLIENT_ERROR_ODDS: f64 = 1.8;
/// Redirects are normal responses, so only a gross increase counts.
const REDIRECT_MARGIN: f64 = 0.2;
/// Rejections are gone when they fall to a fifth.
const GONE_ODDS: f64 = 5.0;
/// A new route takes only some of an endpoint's requests, and so only some of its rejections.
const PARTLY_GONE_ODDS: f64 = 1.5;
/// Fewer can be a single client that has mended its token.
const GONE_MARGIN: f64 = 0.003;
/// However much a cold cache may explain, it does not excuse more failures than this.
const MAX_COLD_SHARE: f64 = 0.9;
/// From this share on, failures on both sides are worth a note, and such an increase on both sides is an outage.
pub(super) const FAILING_SHARE: f64 = 0.05;
const MIN_FAILURES: u64 = 5;
/// A change has repaired an endpoint if this share of its requests succeeds instead of getting 4xx.
const MIN_REPAIRED_SHARE: f64 = 0.2;

pub(super) fn server_errors(cells: &Cells<'_>) -> Share {
    of_admitted(|it| it / 100 == 5)(cells)
}

/// Rejected requests never reach a backend, so a changed validator or limit must not move the share.
pub(super) fn of_admitted(is_wanted: impl Fn(u64) -> bool) -> impl Fn(&Cells<'_>) -> Share {
    move |cells| Share {
        some: count(cells, |it| !is_rejection(it) && is_wanted(it)),
        all: count(cells, |it| !is_rejection(it)),
    }
}

pub(super) fn failed_calls(cells: &Cells<'_>) -> Share {
    let counter = |id| cells.counters().find(|it| it.0 == id).map_or(0, |it| it.1);
    Share {
        some: counter(Cells::ERRORS).min(counter(Cells::CALLS)),
        all: counter(Cells::CALLS),
    }
}

pub(super) fn of_statuses(is_wanted: impl Fn(u64) -> bool) -> impl Fn(&Cells<'_>) -> Share {
    move |cells| Share {
        some: count(cells, &is_wanted),
        all: count(cells, |_| true),
    }
}

/// Judges each target, then the changed ones together as `pool`, because failures may be spread thinly.
pub(super) fn errors(
    case: &Case<'_>,
    targets: &[Target<'_>],
    metric: Metric<'_>,
    pool: Subject,
    findings: &mut Findings,
) {
    let threshold = |series: &Series, is_touched, floor| Threshold {
        odds: if series.old_total().all >= MIN_BASELINE {
            ERROR_ODDS
        } else {
            UNCONTROLLED_ERROR_ODDS
        },
        margin: case.options.settings.error_margin(),
        floor,
        is_touched,
        follows_clients: false,
        starts_at_switch: true,
    };
    let (mut pooled, mut pooled_targets, mut unjudged) = (Series::default(), 0, Share::default());
    for target in targets {
        let (impact, of) = (&target.impact, target.subject.clone());
        let mut series = target.failures(metric);
        if !impact.is_changed && volume::are_failures_additional(&series) {
            let new = series.new_total();
            findings.notes.push(Note::AdditionalRequests { of, new });
            continue;
        }
        // The day includes other versions and failed attempts, so it can show that something worked, but excuses nothing.
        let day = target.statistics.of_day(metric);
        if baseline(&series).all < MIN_BASELINE && day.part() < FAILING_SHARE {
            series.past.push(day);
        }
        let (new, old) = (series.new_total(), baseline(&series));
        let is_expected = target.is_expected(case, FindingKind::Errors);
        let has_control = series.old_total().all >= MIN_BASELINE;
        let mut threshold = threshold(&series, impact.is_changed, cold_floor(target, metric));
        let repaired = repaired_client_errors(target);
        threshold.margin += repaired.unwrap_or(0.0);
        if let Some(found) = series.assess(threshold, findings.context) {
            // Without old nodes, an untouched endpoint that begins to fail is more likely its backend's doing.
            if impact.is_changed || (has_control && !impact.has_cache) {
                let (of, new, old) = (of.clone(), found.new, found.baseline);
                findings.add(
                    Reason::Errors { of, new, old },
                    found.certainty,
                    is_expected,
                );
            }
        } else if let Some(old) = failed_alike(&series)
            .filter(|_| pool == Subject::AllEndpoints && !target.has_retired_requests())
        {
            let of = of.clone();
            findings.notes.push(Note::FailsAlike { of, new, old });
        }
        if old.all < MIN_BASELINE && old.some == 0 {
            if !is_expected {
                unjudged = unjudged + new;
            }
            let calm = if impact.is_added {
                findings.outside_outages(&series)
            } else {
                new
            };
            if findings.has_baseline && impact.is_changed && mostly_fails(calm, MIN_BASELINE) {
                findings.add(
                    Reason::Errors { of, new, old },
                    Certainty::Confirmed,
                    is_expected,
                );
            } else if old.all == 0 && is_failing(new) && pool == Subject::AllEndpoints {
                findings.notes.push(Note::NoBaseline { of, new });
            }
        }
        let is_comparable = !impact.is_added && !impact.has_cache && !is_failing(old);
        if impact.is_changed && is_comparable && !is_expected && repaired.is_none() {
            pooled.add(&series);
            pooled_targets += 1;
        }
    }
    let is_expected = case.accepts(FindingKind::Errors, Some(&pool));
    let found = pooled.assess(threshold(&pooled, true, 0.0), findings.context);
    if let Some(found) = found.filter(|_| pooled_targets > 1) {
        let (of, new, old) = (pool.clone(), found.new, found.baseline);
        findings.add(
            Reason::Errors { of, new, old },
            found.certainty,
            is_expected,
        );
    }
    if !findings.has_baseline && mostly_fails(unjudged, MIN_BASELINE) {
        let (of, new, old) = (pool, unjudged, Share::default());
        findings.add(
            Reason::Errors { of, new, old },
            Certainty::Confirmed,
            is_expected,
        );
    }
}

/// The share of requests that succeed instead of getting 4xx, as after a mistyped `url_pattern` is corrected. The baselines do not
/// show how often their backend usually fails them.
fn repaired_client_errors(target: &Target<'_>) -> Option<f64> {
    if !target.impact.is_changed {
        return None;
    }
    let decrease = |is_wanted: fn(u64) -> bool| {
        let series = target.statistics.series(&of_admitted(is_wanted));
        let baselines = [series.old_total(), series.past_total()].into_iter();
        let baselines = baselines.filter(|it| it.all >= MIN_BASELINE);
        Some(baselines.map(Share::part).reduce(f64::min)? - series.new_total().part())
    };
    let repaired = decrease(|it| it / 100 == 4)?.min(decrease(|it| it >= 400)?);
    (repaired >= MIN_REPAIRED_SHARE).then_some(repaired)
}

/// The share without the change, if requests fail with it, without it, and before it.
pub(super) fn failed_alike(series: &Series) -> Option<Share> {
    let baselines = [series.old_total(), series.at_switch()];
    let mut baselines = baselines.into_iter().filter(|it| it.all >= MIN_BASELINE);
    let shown = baselines.clone().next().unwrap_or(baseline(series));
    let is_alike = baselines.all(|it| it.part() >= FAILING_SHARE) && is_failing(shown);
    (is_alike && is_failing(series.new_total())).then_some(shown)
}

/// A cold cache passes on the failures that a warm one hides.
pub(super) fn cold_floor(target: &Target<'_>, metric: Metric<'_>) -> f64 {
    if !target.impact.has_cache {
        return 0.0;
    }
    let MissFailures { baseline, new } = target.statistics.failures_of_misses(metric);
    // Twice the usual share of the misses may fail. With no miss to go by, that share is a half (Laplace's rule).
    let tolerated = 2.0 * (baseline.some + 1) as f64 / (baseline.all + 2) as f64;
    let tolerated = if baseline.some == 0 {
        tolerated.min(MAX_COLD_SHARE)
    } else {
        tolerated
    };
    let requests = target.statistics.series(metric).new_total().all.max(1);
    (tolerated * new.all as f64 / requests as f64).min(MAX_COLD_SHARE)
}

pub(super) fn baseline(series: &Series) -> Share {
    series.old_total() + series.past_total()
}

fn is_failing(share: Share) -> bool {
    share.some >= MIN_FAILURES && share.part() >= FAILING_SHARE
}

pub(super) fn mostly_fails(share: Share, min_requests: u64) -> bool {
    share.all >= min_requests && share.part() > 0.5
}

/// A redirect loop, as from `ssl_redirect` behind a balancer that ends TLS, looks healthy otherwise.
pub(super) fn redirects(case: &Case<'_>, targets: &[Target<'_>], findings: &mut Findings) {
    if case.state.meta().feature_level < JUDGE_LEVEL {
        return;
    }
    let threshold = Threshold {
        odds: CLIENT_ERROR_ODDS,
        margin: REDIRECT_MARGIN,
        floor: 0.0,
        is_touched: true,
        follows_clients: true,
        starts_at_switch: true,
    };
    let mut test = |of: Subject, series: &Series, is_expected| {
        if let Some(found) = series.assess(threshold, findings.context) {
            let (new, old) = (found.new, found.baseline);
            findings.add(
                Reason::Redirects { of, new, old },
                found.certainty,
                is_expected,
            );
        }
    };
    let redirected = of_admitted(|it| it / 100 == 3 && it != 304);
    let mut pooled = Series::default();
    for target in targets
        .iter()
        .filter(|it| it.impact.is_changed && !it.impact.is_added)
    {
        let series = target.failures(&redirected);
        let is_expected = target.is_expected(case, FindingKind::Redirects);
        test(target.subject.clone(), &series, is_expected);
        if !is_expected {
            pooled.add(&series);
        }
    }
    let all = Subject::AllEndpoints;
    let is_expected = case.accepts(FindingKind::Redirects, Some(&all));
    test(all, &pooled, is_expected);
}

/// A lost validator or limit looks healthy otherwise. Neither can be lost while its configuration is the same.
pub(super) fn rejections_gone(case: &Case<'_>, targets: &[Target<'_>], findings: &mut Findings) {
    let threshold = Threshold {
        odds: GONE_ODDS,
        margin: GONE_MARGIN,
        floor: 0.0,
        is_touched: true,
        follows_clients: true,
        starts_at_switch: true,
    };
    for target in targets {
        let threshold = Threshold {
            odds: if target.impact.is_shadowed {
                PARTLY_GONE_ODDS
            } else {
                GONE_ODDS
            },
            ..threshold
        };
        // Lost roles end the 403 and leave the 401.
        let kinds: [(bool, &[u64]); 3] = [
            (target.impact.access_changed, &[401, 403]),
            (target.impact.access_changed, &[403]),
            (target.impact.limit_changed, &[429]),
        ];
        for (_, statuses) in kinds.into_iter().filter(|it| it.0) {
            let admitted = of_statuses(|it| !statuses.contains(&it));
            let series = target.statistics.series(&admitted);
            if let Some(found) = series.assess(threshold, findings.context) {
                let (new, old) = shown_rejections(target, found);
                let of = target.subject.clone();
                let reason = Reason::RejectionsGone { of, new, old };
                let is_expected = target.is_expected(case, FindingKind::RejectionsGone);
                findings.add(reason, found.certainty, is_expected);
            }
        }
    }
}

/// The shares of all rejections, as in the comparison's table. Where other rejections have replaced the lost ones, only the lost kind.
fn shown_rejections(target: &Target<'_>, admitted: Difference) -> (Share, Share) {
    let all = target.statistics.series(&of_statuses(is_rejection));
    let new = all.new_total();
    let mut baselines = [all.old_total(), all.past_total()].into_iter();
    match baselines.find(|it| it.all >= MIN_BASELINE && it.part() > new.part()) {
        Some(old) => (new, old),
        None => (admitted.new.inverted(), admitted.baseline.inverted()),
    }
}

/// An undeclared removal that only clients of the old nodes would notice, as with sticky connections.
pub(super) fn removed_in_use(case: &Case<'_>, targets: &[Target<'_>]) -> Option<Reason> {
    if case.state.meta().feature_level < JUDGE_LEVEL {
        return None;
    }
    let mut removed = targets.iter().filter(|it| it.impact.is_removed);
    removed.find_map(|target| {
        let kinds = [FindingKind::Removed, FindingKind::ClientErrors];
        let is_expected = kinds.into_iter().any(|it| target.is_expected(case, it));
        let series = target.statistics.series(&of_statuses(|it| it < 400));
        let (of, requests) = (target.subject.clone(), series.old_total().some);
        (requests >= MIN_FAILURES && !is_expected).then_some(Reason::RemovedInUse { of, requests })
    })
}
