//! Detects a backend outage: both the switched and the old nodes fail, and did not before. Endpoints that have always failed do
//! not count as an outage.

use super::JudgeInput;
use super::assessment::{MIN_BASELINE, OldAndNewRatio, RatioTimeSeries};
use super::statuses::{FAILING_SHARE, mostly_fails, preexisting_failure_ratio, server_errors};
use super::target::JudgeTarget;
use crate::rollout::{FindingKind, RequestRatio, RolloutReason};

/// If this fraction of an endpoint's requests fails, its responses cannot show whether its new configuration works.
const TOTAL_FAILURE_SHARE: f64 = 0.95;
/// With fewer failures than this, the switched nodes count as unaffected by the old nodes' outage.
const MIN_SHARED_FAILURES: u64 = 2;

/// Returns a reason to pause the rollout if the most recent intervals show a backend outage.
pub(super) fn current(
    input: &JudgeInput<'_>,
    targets: &[JudgeTarget<'_>],
) -> Option<RolloutReason> {
    let pooled = pooled_errors(input, targets);
    let OldAndNewRatio { old, new } = pooled.recent();
    let old = if old.total >= MIN_BASELINE {
        old
    } else {
        pooled.past_total()
    };
    let outage = is_outage(&pooled, pooled.recent()).then_some(RolloutReason::Backend { new, old });
    outage.or_else(|| targets.iter().find_map(|it| masking_outage(input, it)))
}

/// Detects a backend outage that would mask a mistyped backend in the new configuration. The endpoint's backends have changed, it
/// worked before the rollout, and nearly all its requests now fail with and without the change.
fn masking_outage(input: &JudgeInput<'_>, target: &JudgeTarget<'_>) -> Option<RolloutReason> {
    let has_other_backends = target.impact.backends_changed && !target.impact.backends.is_empty();
    if !has_other_backends || target.is_expected(input, FindingKind::Errors) {
        return None;
    }
    let series = target.failures(&server_errors);
    let (new, recent) = (series.new_total(), series.recent());
    let is_dead = |it: RequestRatio| it.total == 0 || it.fraction() >= TOTAL_FAILURE_SHARE;
    let has_worked = series
        .past
        .iter()
        .any(|it| it.total >= MIN_BASELINE && it.fraction() < 0.5);
    let old = if series.old_total().total > 0 {
        series.old_total()
    } else {
        series.at_switch()
    };
    let is_hidden =
        has_worked && new.total >= MIN_BASELINE && is_dead(new) && is_dead(recent.old + recent.new);
    is_hidden.then_some(RolloutReason::Backend { new, old })
}

/// For each interval, whether the endpoints common to both versions had an outage. An added endpoint has no baseline that would
/// reveal one.
pub(super) fn by_interval(input: &JudgeInput<'_>, targets: &[JudgeTarget<'_>]) -> Vec<bool> {
    let pooled = pooled_errors(input, targets.iter().filter(|it| !it.impact.is_added));
    let has_past = pooled.past_total().total >= MIN_BASELINE;
    let had_outage = |index: usize| {
        let interval = pooled.intervals.get(index);
        interval
            .is_some_and(|it| (has_past || it.old.total >= MIN_BASELINE) && is_outage(&pooled, *it))
    };
    (0..input.intervals.len()).map(had_outage).collect()
}

fn pooled_errors<'t, 'a: 't>(
    input: &JudgeInput<'_>,
    targets: impl IntoIterator<Item = &'t JudgeTarget<'a>>,
) -> RatioTimeSeries {
    let mut pooled = RatioTimeSeries::default();
    for target in targets {
        let series = target.failures(&server_errors);
        // Skip an endpoint that went down shortly before the rollout. Its earlier traffic is mostly healthy, which would make the
        // outage look new.
        let was_down = series.rose_before_switch() && preexisting_failure_ratio(&series).is_some();
        if !was_down && !target.is_expected(input, FindingKind::Errors) {
            pooled.add(&series);
        }
    }
    pooled
}

fn is_outage(pooled: &RatioTimeSeries, now: OldAndNewRatio) -> bool {
    let past = pooled.past_total();
    // Do not assume a common outage if the switched nodes fail much less often than the old nodes, because the change may be the
    // fix.
    let is_shared = now.old.total < MIN_BASELINE
        || (is_down(now.old, past + pooled.peers_past) && !now.old.has_odds_ratio(2.0, now.new));
    (is_down(now.new, past) && is_shared) || hits_old_nodes_harder(pooled, now)
}

/// Whether the old nodes began to fail after the switch, and the switched nodes too, though less often. The change then fixes no
/// earlier outage, and may be the cause: `concurrent_calls` can overload a shared backend while hiding most of its own failures.
fn hits_old_nodes_harder(pooled: &RatioTimeSeries, now: OldAndNewRatio) -> bool {
    let before = pooled.past_total() + pooled.peers_past;
    let began_after_switch =
        pooled.past_total().total >= MIN_BASELINE && !pooled.rose_before_switch();
    began_after_switch
        && is_down(now.old, before)
        && now.new.count >= MIN_SHARED_FAILURES
        && now.new.has_odds_ratio(3.0, before)
        && now.new.z_score(before) >= 3.0
}

pub(super) fn is_down(now: RequestRatio, before: RequestRatio) -> bool {
    if before.total < MIN_BASELINE {
        return mostly_fails(now, MIN_BASELINE);
    }
    now.fraction() >= before.fraction() + FAILING_SHARE
        && now.has_odds_ratio(3.0, before)
        && now.z_score(before) >= 4.0
}
