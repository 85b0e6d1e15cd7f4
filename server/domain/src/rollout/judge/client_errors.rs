//! Detects regressions in 4xx responses. Only a changed endpoint can reject different requests than before, so more 4xx on an
//! unchanged endpoint are attributed to its clients.

use super::assessment::{
    FindingCertainty, FindingThreshold, MIN_BASELINE, RatioIncrease, RatioTimeSeries,
};
use super::statistics::{count_responses, is_rejection};
use super::statuses::{
    CLIENT_ERROR_ODDS, FAILING_SHARE, admitted_share, baseline, cold_cache_floor, mostly_fails,
    server_errors, status_share,
};
use super::target::JudgeTarget;
use super::{FindingCollector, JudgeInput, JudgeNote, volume};
use crate::rollout::{FindingKind, FindingSubject, RequestRatio, RolloutReason};
use crate::series::PackedSeries;

/// The status of a request whose client gave up.
const CLIENT_CLOSED_STATUS: u64 = 499;
/// If this fraction of an endpoint's responses is 404 or 405, its backend is assumed to be called with a wrong path.
const WRONG_PATH_SHARE: f64 = 0.9;

/// Tests for an increase in 4xx: on each changed endpoint, on all of them together, and among the requests that the listener
/// rejects before routing.
pub(super) fn check(
    input: &JudgeInput<'_>,
    targets: &[JudgeTarget<'_>],
    findings: &mut FindingCollector,
) {
    let threshold = FindingThreshold {
        odds: CLIENT_ERROR_ODDS,
        margin: input.options.settings.client_error_margin(),
        floor: 0.0,
        is_touched: true,
        follows_clients: true,
        starts_at_switch: !are_mostly_abandoned(targets),
    };
    let (mut pooled, mut pooled_targets) = (RatioTimeSeries::default(), 0);
    for target in targets.iter().filter(|it| it.impact.is_changed) {
        if let Some(series) = judge_endpoint(input, target, threshold, findings) {
            pooled.add(&series);
            pooled_targets += 1;
        }
        if target.impact.is_added {
            judge_added(target, findings);
        } else if target.rejects_more && target.impact.backends_changed {
            judge_admitted(target, threshold, findings);
        }
    }
    let found = pooled.assess(threshold, findings.context);
    let found = found.filter(|_| pooled_targets > 1);
    let locked_out = lockouts(targets).assess(threshold, findings.context);
    for found in [found, locked_out].into_iter().flatten() {
        let subject = FindingSubject::AllEndpoints;
        findings.add(reason(subject, found), found.certainty);
    }
}

/// Whether most 4xx on the switched nodes are 499 (the client gave up). A node that stalls for a few seconds causes those too, so
/// they must persist to become a finding.
fn are_mostly_abandoned(targets: &[JudgeTarget<'_>]) -> bool {
    let abandoned = |series: &PackedSeries<'_>| RequestRatio {
        count: count_responses(series, |it| it == CLIENT_CLOSED_STATUS),
        total: count_responses(series, |it| it / 100 == 4),
    };
    let shares = targets
        .iter()
        .map(|it| it.statistics.series(&abandoned).new_total());
    shares.sum::<RequestRatio>().fraction() > 0.5
}

fn reason(subject: FindingSubject, found: RatioIncrease) -> RolloutReason {
    let (new, old) = (found.new, found.baseline);
    RolloutReason::ClientErrors { subject, new, old }
}

/// Tests one endpoint for an increase in 4xx. Returns its 4xx rate over time if the endpoint may be included in the combined test
/// of all endpoints.
fn judge_endpoint(
    input: &JudgeInput<'_>,
    target: &JudgeTarget<'_>,
    mut threshold: FindingThreshold,
    findings: &mut FindingCollector,
) -> Option<RatioTimeSeries> {
    let impact = &target.impact;
    // If the change lowers the 5xx rate, tolerate as many more 4xx, because requests that used to get 5xx may legitimately get 4xx
    // now. This does not apply to unrouted requests, which get 5xx only while a node starts.
    let errors = target.statistics.series(&server_errors);
    let fixed_share = baseline(&errors).fraction() - errors.new_total().fraction();
    let is_fix = fixed_share >= FAILING_SHARE && !target.is_unrouted();
    if is_fix {
        threshold.margin += fixed_share;
    }
    // Ignore 429 unless the rate limit changed, so that a refilled quota does not affect the 4xx rate.
    let counts = |status: u64| status != 429 || impact.limit_changed;
    let share_of = |is_wanted: fn(u64) -> bool| {
        move |series: &PackedSeries<'_>| RequestRatio {
            count: count_responses(series, |it| counts(it) && is_wanted(it)),
            total: count_responses(series, counts),
        }
    };
    let all = target.failures(&share_of(|it| it / 100 == 4));
    let is_likely_cause = impact.backends_changed
        || impact.forwarding_changed
        || impact.access_changed
        || impact.limit_changed
        || impact.is_shadowed
        || target.is_unrouted();
    if !is_likely_cause && volume::are_failures_additional(&all) {
        let (subject, new) = (target.subject.clone(), all.new_total());
        findings
            .notes
            .push(JudgeNote::AdditionalRequests { subject, new });
        return None;
    }
    let backend_4xx = admitted_share(|it| it / 100 == 4);
    let floor = cold_cache_floor(target, &backend_4xx);
    let found = [
        (target.statistics.failure_series(&share_of(is_rejection)))
            .assess(threshold, findings.context),
        (target.failures(&backend_4xx))
            .assess(FindingThreshold { floor, ..threshold }, findings.context),
    ];
    let is_expected = target.is_expected(input, FindingKind::ClientErrors);
    if let Some(found) = found.into_iter().flatten().max_by_key(|it| it.certainty) {
        let (subject, new, old) = (target.subject.clone(), found.new, found.baseline);
        let reason = if are_mostly_abandoned(std::slice::from_ref(target)) {
            RolloutReason::Abandoned { subject, new, old }
        } else {
            reason(subject, found)
        };
        findings.add(reason, found.certainty);
    }
    (!is_expected && !is_fix && !impact.is_added && !impact.has_cache).then_some(all)
}

/// Judges an endpoint that the version adds. It fails if most requests get 5xx or are abandoned, as when it hangs. If most get
/// 4xx, only a note is added, because a mistyped `url_pattern` is indistinguishable from a lookup that rarely finds anything.
fn judge_added(target: &JudgeTarget<'_>, findings: &mut FindingCollector) {
    let subject = target.subject.clone();
    let unserved = target.failures(&admitted_share(|it| it >= CLIENT_CLOSED_STATUS));
    let unserved = findings.outside_outages(&unserved);
    let new = target
        .failures(&admitted_share(|it| it / 100 == 4))
        .new_total();
    if mostly_fails(unserved, MIN_BASELINE) {
        let reason = RolloutReason::Errors {
            subject,
            new: unserved,
            old: RequestRatio::default(),
        };
        findings.add(reason, FindingCertainty::Confirmed);
    } else if mostly_fails(new, MIN_BASELINE) {
        findings.notes.push(JudgeNote::NoBaseline { subject, new });
    }
}

/// Detects a mistyped `url_pattern` behind a new access check or rate limit: nearly all requests that pass the check get 404
/// or 405. The finding has the kind `errors`, so that declaring the check's 4xx as expected does not hide it.
fn judge_admitted(
    target: &JudgeTarget<'_>,
    mut threshold: FindingThreshold,
    findings: &mut FindingCollector,
) {
    threshold.floor = WRONG_PATH_SHARE;
    let series = (target.statistics).series(&admitted_share(|it| matches!(it, 404 | 405)));
    if let Some(found) = series.assess(threshold, findings.context) {
        let (subject, new, old) = (target.subject.clone(), found.new, found.baseline);
        findings.add(RolloutReason::Errors { subject, new, old }, found.certainty);
    }
}

/// Returns the share of all requests that a changed listener rejects for their handshake or for oversized headers. These requests
/// belong to no endpoint, and are measured separately because ordinary 4xx would mask them.
fn lockouts(targets: &[JudgeTarget<'_>]) -> RatioTimeSeries {
    let mut all = RatioTimeSeries::default();
    for target in targets {
        let can_lock_out = target.is_unrouted() && target.impact.listener_changed;
        let metric = status_share(|it| can_lock_out && matches!(it, 400 | 431));
        all.add(&target.statistics.series(&metric));
    }
    all
}
