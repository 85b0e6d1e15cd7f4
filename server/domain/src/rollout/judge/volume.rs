//! Compares counts with all requests of the same nodes, where a share within one endpoint or backend would mislead.

use super::assessment::{MIN_BASELINE, ShareSeries};
use super::statistics::{BROKEN_SHARE, ShareMetric, TargetStatistics, count_responses};
use super::statuses::failed_calls;
use super::target::JudgeTarget;
use crate::rollout::RequestShare;
use crate::series::PackedSeries;

/// The score from which a backend has more failures.
const MORE_FAILURES_Z: f64 = 2.5;
/// With less than this part of its usual calls, a backend gets other calls than in its baselines.
const FEWER_CALLS_RATIO: f64 = 0.75;
/// An endpoint is starved with less than this part of the responses that it should have, if those are at least so many.
const STARVED_RATIO: f64 = 0.25;
const MIN_EXPECTED_RESPONSES: f64 = 20.0;
/// Fewer additional failures for each expected success are within the usual shifts of traffic between nodes.
const MIN_ADDITIONAL_RATIO: f64 = 0.15;
const MIN_ADDITIONAL_FAILURES: f64 = 5.0;

/// A count of the switched nodes, and of each baseline that exists, out of all their requests.
struct RatesPerRequest {
    new: RequestShare,
    baselines: Vec<RequestShare>,
}

fn responses(series: &PackedSeries<'_>) -> RequestShare {
    let total = count_responses(series, |_| true);
    RequestShare {
        count: total,
        total,
    }
}

fn rates(
    statistics: &TargetStatistics<'_>,
    metric: ShareMetric<'_>,
    totals: &TargetStatistics<'_>,
) -> RatesPerRequest {
    // Without `some`, which would decide whether the past is used.
    let requests = totals.series(&|series| RequestShare {
        count: 0,
        ..responses(series)
    });
    let counted = statistics.series(metric);
    let rate = |select: fn(&ShareSeries) -> RequestShare| {
        let total = select(&requests).total;
        RequestShare {
            count: select(&counted).count.min(total),
            total,
        }
    };
    let baselines = [rate(ShareSeries::old_total), rate(ShareSeries::past_total)].into_iter();
    RatesPerRequest {
        new: rate(ShareSeries::new_total),
        baselines: baselines.filter(|it| it.total >= MIN_BASELINE).collect(),
    }
}

/// Whether a backend gets other calls than before, and they fail no more often for each request to the gateway. Its usual failures,
/// such as 404, then are a larger share only because healthy calls have gone, or because they have come from another backend.
pub(super) fn has_usual_failures(backend: &JudgeTarget<'_>, totals: &TargetStatistics<'_>) -> bool {
    let Some(moved) = &backend.moved_calls else {
        let has_other_calls = backend.is_shared || has_fewer_calls(backend, totals);
        return has_other_calls && !has_more_failures(&backend.statistics, totals);
    };
    // The failures of a busy caller would hide those of a rare one.
    let failures = backend.statistics.series(&failed_calls).new_total();
    let may_be_hidden = moved.has_other_callers && failures.fraction() >= BROKEN_SHARE;
    !may_be_hidden && !has_more_failures(&moved.statistics, totals)
}

fn has_more_failures(backend: &TargetStatistics<'_>, totals: &TargetStatistics<'_>) -> bool {
    let RatesPerRequest { new, baselines } = rates(backend, &failed_calls, totals);
    let pooled: RequestShare = baselines.iter().copied().sum();
    let exceeds_each = baselines.iter().all(|it| new.fraction() > it.fraction());
    baselines.is_empty() || (exceeds_each && new.z_score(pooled) >= MORE_FAILURES_Z)
}

/// As behind a new token check, limit or cache.
fn has_fewer_calls(backend: &JudgeTarget<'_>, totals: &TargetStatistics<'_>) -> bool {
    let calls = |series: &PackedSeries<'_>| {
        let total = failed_calls(series).total;
        RequestShare {
            count: total,
            total,
        }
    };
    let RatesPerRequest { new, baselines } = rates(&backend.statistics, &calls, totals);
    let usual = baselines
        .into_iter()
        .map(RequestShare::fraction)
        .reduce(f64::min);
    backend.impact.is_changed && usual.is_some_and(|it| new.fraction() < FEWER_CALLS_RATIO * it)
}

/// A request is counted when it ends. So a changed endpoint that hangs shows only as missing responses, until its timeout.
pub(super) fn is_starved(endpoint: &JudgeTarget<'_>, totals: &TargetStatistics<'_>) -> bool {
    // The gateway responds to preflights itself. Those of a removed endpoint move to another route.
    let is_preflight = endpoint.endpoints.iter().all(|it| it.1 == "OPTIONS");
    let can_hang = !is_preflight && !endpoint.is_unrouted() && !endpoint.impact.is_removed;
    if !endpoint.impact.is_changed || !can_hang {
        return false;
    }
    let RatesPerRequest { new, baselines } = rates(&endpoint.statistics, &responses, totals);
    let usual = baselines
        .into_iter()
        .map(RequestShare::fraction)
        .reduce(f64::min);
    let expected = usual.unwrap_or(0.0) * new.total as f64;
    expected >= MIN_EXPECTED_RESPONSES && (new.count as f64) < STARVED_RATIO * expected
}

/// Whether the switched nodes have kept their part of the fleet's successes, so that their new failures are further requests, as of a
/// scanner. Clients that retry on the same node look alike, so this excuses only a change that is an unlikely cause.
pub(super) fn are_failures_additional(series: &ShareSeries) -> bool {
    let successes = |it: RequestShare| it.inverted().count as f64;
    let (new, old) = (series.new_total(), series.old_total());
    let references = [series.latest_past, series.peers_past, old];
    if references
        .iter()
        .any(|it| it.inverted().count < MIN_BASELINE)
    {
        return false;
    }
    let expected = successes(old) * successes(series.latest_past) / successes(series.peers_past);
    let usual_odds = |it: RequestShare| it.count as f64 / successes(it);
    let additional =
        new.count as f64 - expected * usual_odds(old).max(usual_odds(series.latest_past));
    let lost = expected - successes(new);
    // With many more successes, the node has other traffic than before, and its part says nothing.
    additional >= MIN_ADDITIONAL_FAILURES.max(MIN_ADDITIONAL_RATIO * expected)
        && lost.abs() < additional.min(expected) / 2.0
}
