//! Detects a backend's outage: both sides fail, and did not before. Endpoints that failed all along are no outage.

use super::Case;
use super::assessment::{MIN_BASELINE, Pair, Series};
use super::statuses::{FAILING_SHARE, failed_alike, mostly_fails, server_errors};
use super::target::Target;
use crate::rollout::{FindingKind, Reason, Share};

/// With this share of failures, an endpoint shows nothing about its configuration.
const DEAD_SHARE: f64 = 0.95;

/// The outage in the last intervals, if there is one.
pub(super) fn current(case: &Case<'_>, targets: &[Target<'_>]) -> Option<Reason> {
    let pooled = pooled_errors(case, targets);
    let Pair { old, new } = pooled.recent();
    let old = if old.all >= MIN_BASELINE {
        old
    } else {
        pooled.past_total()
    };
    let outage = is_outage(&pooled, pooled.recent()).then_some(Reason::Backend { new, old });
    outage.or_else(|| targets.iter().find_map(|it| hidden_change(case, it)))
}

/// An outage that would hide a mistyped backend: the endpoint worked until recently, and the change has not served it yet.
fn hidden_change(case: &Case<'_>, target: &Target<'_>) -> Option<Reason> {
    let has_other_backends = target.impact.backends_changed && !target.impact.backends.is_empty();
    if !has_other_backends || target.is_expected(case, FindingKind::Errors) {
        return None;
    }
    let series = target.failures(&server_errors);
    let (new, recent) = (series.new_total(), series.recent());
    let is_dead = |it: Share| it.all == 0 || it.part() >= DEAD_SHARE;
    let has_worked = series
        .past
        .iter()
        .any(|it| it.all >= MIN_BASELINE && it.part() < 0.5);
    let old = if series.old_total().all > 0 {
        series.old_total()
    } else {
        series.at_switch()
    };
    let is_hidden =
        has_worked && new.all >= MIN_BASELINE && is_dead(new) && is_dead(recent.old + recent.new);
    is_hidden.then_some(Reason::Backend { new, old })
}

/// For each interval, whether the endpoints of both versions had an outage in it. An added one has no baseline that would show that.
pub(super) fn by_interval(case: &Case<'_>, targets: &[Target<'_>]) -> Vec<bool> {
    let pooled = pooled_errors(case, targets.iter().filter(|it| !it.impact.is_added));
    let has_past = pooled.past_total().all >= MIN_BASELINE;
    let had_outage = |at: usize| {
        let interval = pooled.intervals.get(at);
        interval
            .is_some_and(|it| (has_past || it.old.all >= MIN_BASELINE) && is_outage(&pooled, *it))
    };
    (0..case.intervals.len()).map(had_outage).collect()
}

fn pooled_errors<'t, 'a: 't>(
    case: &Case<'_>,
    targets: impl IntoIterator<Item = &'t Target<'a>>,
) -> Series {
    let mut pooled = Series::default();
    for target in targets {
        let series = target.failures(&server_errors);
        // Its long healthy past would make an outage that began before the rollout look new.
        let was_down = series.rose_before_switch() && failed_alike(&series).is_some();
        if !was_down && !target.is_expected(case, FindingKind::Errors) {
            pooled.add(&series);
        }
    }
    pooled
}

fn is_outage(pooled: &Series, now: Pair) -> bool {
    let past = pooled.past_total();
    // A change that fails less than the old nodes may be the fix.
    let is_shared = now.old.all < MIN_BASELINE
        || (is_down(now.old, past + pooled.peers_past) && !now.old.has_odds(2.0, now.new));
    is_down(now.new, past) && is_shared
}

fn is_down(now: Share, before: Share) -> bool {
    if before.all < MIN_BASELINE {
        return mostly_fails(now, MIN_BASELINE);
    }
    now.part() >= before.part() + FAILING_SHARE
        && now.has_odds(3.0, before)
        && now.z_score(before) >= 4.0
}
