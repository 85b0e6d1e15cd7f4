//! Findings about 4xx. Only a changed endpoint can reject other requests than before; on the others, clients are the cause.

use super::assessment::{Certainty, Difference, MIN_BASELINE, Series, Threshold};
use super::statistics::{count, is_rejection};
use super::statuses::{
    CLIENT_ERROR_ODDS, FAILING_SHARE, baseline, cold_floor, mostly_fails, of_admitted, of_statuses,
    server_errors,
};
use super::target::Target;
use super::{Case, Findings, Note, volume};
use crate::rollout::{FindingKind, Reason, Share, Subject};
use crate::series::Cells;

/// The status of a request whose client gave up.
const ABANDONED: u64 = 499;
/// With this share of 404 and 405, a backend lacks the path that it is called with.
const WRONG_PATH_SHARE: f64 = 0.9;

/// Judges each changed endpoint, then all of them together, then the listener.
pub(super) fn find(case: &Case<'_>, targets: &[Target<'_>], findings: &mut Findings) {
    let threshold = Threshold {
        odds: CLIENT_ERROR_ODDS,
        margin: case.options.settings.client_error_margin(),
        floor: 0.0,
        is_touched: true,
        follows_clients: true,
        starts_at_switch: true,
    };
    let (mut pooled, mut pooled_targets) = (Series::default(), 0);
    for target in targets.iter().filter(|it| it.impact.is_changed) {
        if let Some(series) = judge_endpoint(case, target, threshold, findings) {
            pooled.add(&series);
            pooled_targets += 1;
        }
        if target.impact.is_added {
            judge_added(case, target, findings);
        } else if target.rejects_more && target.impact.backends_changed {
            judge_admitted(case, target, threshold, findings);
        }
    }
    let found = pooled.assess(threshold, findings.context);
    let found = found.filter(|_| pooled_targets > 1);
    let locked_out = lockouts(targets).assess(threshold, findings.context);
    for found in [found, locked_out].into_iter().flatten() {
        let of = Subject::AllEndpoints;
        let is_expected = case.accepts(FindingKind::ClientErrors, Some(&of));
        findings.add(reason(of, found), found.certainty, is_expected);
    }
}

fn reason(of: Subject, found: Difference) -> Reason {
    let (new, old) = (found.new, found.baseline);
    Reason::ClientErrors { of, new, old }
}

/// Returns the endpoint's share of 4xx, if that may be pooled with those of the others.
fn judge_endpoint(
    case: &Case<'_>,
    target: &Target<'_>,
    mut threshold: Threshold,
    findings: &mut Findings,
) -> Option<Series> {
    let impact = &target.impact;
    // Requests that fail outright before a fix may well get 4xx after it. Unrouted ones fail only while a node starts.
    let errors = target.statistics.series(&server_errors);
    let fixed_share = baseline(&errors).part() - errors.new_total().part();
    let is_fix = fixed_share >= FAILING_SHARE && !target.is_unrouted();
    if is_fix {
        threshold.margin += fixed_share;
    }
    // A refilled quota must not move the share.
    let counts = |status: u64| status != 429 || impact.limit_changed;
    let among = |is_wanted: fn(u64) -> bool| {
        move |cells: &Cells<'_>| Share {
            some: count(cells, |it| counts(it) && is_wanted(it)),
            all: count(cells, counts),
        }
    };
    let all = target.failures(&among(|it| it / 100 == 4));
    let is_likely_cause = impact.backends_changed
        || impact.forwarding_changed
        || impact.access_changed
        || impact.limit_changed
        || impact.is_shadowed
        || target.is_unrouted();
    if !is_likely_cause && volume::are_failures_additional(&all) {
        let (of, new) = (target.subject.clone(), all.new_total());
        findings.notes.push(Note::AdditionalRequests { of, new });
        return None;
    }
    let passed_on = of_admitted(|it| it / 100 == 4);
    let floor = cold_floor(target, &passed_on);
    let found = [
        (target.statistics.failure_series(&among(is_rejection)))
            .assess(threshold, findings.context),
        (target.failures(&passed_on)).assess(Threshold { floor, ..threshold }, findings.context),
    ];
    let is_expected = target.is_expected(case, FindingKind::ClientErrors);
    if let Some(found) = found.into_iter().flatten().max_by_key(|it| it.certainty) {
        findings.add(
            reason(target.subject.clone(), found),
            found.certainty,
            is_expected,
        );
    }
    (!is_expected && !is_fix && !impact.is_added && !impact.has_cache).then_some(all)
}

/// An added endpoint fails if it hangs. A mistyped `url_pattern` cannot be told from a lookup that seldom finds anything.
fn judge_added(case: &Case<'_>, target: &Target<'_>, findings: &mut Findings) {
    let of = target.subject.clone();
    let unserved = target.failures(&of_admitted(|it| it >= ABANDONED));
    let unserved = findings.outside_outages(&unserved);
    let new = target
        .failures(&of_admitted(|it| it / 100 == 4))
        .new_total();
    if mostly_fails(unserved, MIN_BASELINE) {
        let reason = Reason::Errors {
            of,
            new: unserved,
            old: Share::default(),
        };
        let is_expected = target.is_expected(case, FindingKind::Errors);
        findings.add(reason, Certainty::Confirmed, is_expected);
    } else if mostly_fails(new, MIN_BASELINE) {
        findings.notes.push(Note::NoBaseline { of, new });
    }
}

/// The declaration for a new check or limit must not excuse a mistyped `url_pattern` behind it, so that counts as `errors`.
fn judge_admitted(
    case: &Case<'_>,
    target: &Target<'_>,
    mut threshold: Threshold,
    findings: &mut Findings,
) {
    threshold.floor = WRONG_PATH_SHARE;
    let series = (target.statistics).series(&of_admitted(|it| matches!(it, 404 | 405)));
    if let Some(found) = series.assess(threshold, findings.context) {
        let (of, new, old) = (target.subject.clone(), found.new, found.baseline);
        let is_expected = target.is_expected(case, FindingKind::Errors);
        findings.add(
            Reason::Errors { of, new, old },
            found.certainty,
            is_expected,
        );
    }
}

/// The rejected handshakes and oversized heads among all requests. They belong to no endpoint, and ordinary 4xx would hide them.
fn lockouts(targets: &[Target<'_>]) -> Series {
    let mut all = Series::default();
    for target in targets {
        let can_lock_out = target.is_unrouted() && target.impact.listener_changed;
        let metric = of_statuses(|it| can_lock_out && matches!(it, 400 | 431));
        all.add(&target.statistics.series(&metric));
    }
    all
}
