//! Measures failures and responses relative to the nodes' total traffic. The failure rate of a single endpoint or backend can
//! mislead when its request volume changes.

use super::FindingCollector;
use super::assessment::{FindingCertainty, MIN_BASELINE, RatioTimeSeries};
use super::statistics::{BROKEN_SHARE, JudgeTargetStatistics, RatioMetric, count_responses};
use super::statuses::failed_calls;
use super::target::JudgeTarget;
use crate::rollout::{RequestRatio, RolloutReason};
use crate::series::PackedSeries;

/// The z-score at which a backend counts as having more failures per gateway request than in its baselines.
const MORE_FAILURES_Z: f64 = 2.5;
/// Below this fraction of its usual call volume, a backend's calls are not comparable with its baselines.
const FEWER_CALLS_RATIO: f64 = 0.75;
/// An endpoint is starved if it has less than this fraction of its expected responses, provided that at least
/// `MIN_EXPECTED_RESPONSES` are expected.
const STARVED_RATIO: f64 = 0.25;
const MIN_EXPECTED_RESPONSES: f64 = 20.0;
/// No response at all in place of this many extends the window.
const MIN_SUSPECT_RESPONSES: f64 = 8.0;
/// New failures are attributed to extra traffic, such as a scanner's, only if they amount to this fraction of the expected
/// successes. A smaller increase can result from normal load-balancing variation.
const MIN_ADDITIONAL_RATIO: f64 = 0.15;
const MIN_ADDITIONAL_FAILURES: f64 = 5.0;

/// A count, such as a backend's failed calls, relative to all gateway requests: on the switched nodes and in each available
/// baseline.
struct CountsPerRequest {
    new: RequestRatio,
    baselines: Vec<RequestRatio>,
}

fn responses(series: &PackedSeries<'_>) -> RequestRatio {
    let total = count_responses(series, |_| true);
    RequestRatio {
        count: total,
        total,
    }
}

fn rates(
    statistics: &JudgeTargetStatistics<'_>,
    metric: RatioMetric<'_>,
    totals: &JudgeTargetStatistics<'_>,
) -> CountsPerRequest {
    // Only the request totals are needed. Leave `count` at 0, because it would influence whether `series` retains the pre-switch
    // data.
    let requests = totals.series(&|series| RequestRatio {
        count: 0,
        ..responses(series)
    });
    let counted = statistics.series(metric);
    let rate = |select: fn(&RatioTimeSeries) -> RequestRatio| {
        let total = select(&requests).total;
        RequestRatio {
            count: select(&counted).count.min(total),
            total,
        }
    };
    let baselines = [
        rate(RatioTimeSeries::old_total),
        rate(RatioTimeSeries::past_total),
    ]
    .into_iter();
    CountsPerRequest {
        new: rate(RatioTimeSeries::new_total),
        baselines: baselines.filter(|it| it.total >= MIN_BASELINE).collect(),
    }
}

/// Whether a backend's higher failure rate results only from a different mix of calls, with no more failures per gateway request.
/// Its usual failures, such as 404, are then a larger share because it gets fewer successful calls, or because failing calls were
/// rerouted to it from another backend.
pub(super) fn has_usual_failures(
    backend: &JudgeTarget<'_>,
    totals: &JudgeTargetStatistics<'_>,
) -> bool {
    let Some(moved) = &backend.moved_calls else {
        let has_other_calls = backend.is_shared || has_fewer_calls(backend, totals);
        return has_other_calls && !has_more_failures(&backend.statistics, totals);
    };
    // The usual failures of a busy endpoint, or of a dead backend that is now dropped, could hide that this backend is broken.
    let failures = backend.statistics.series(&failed_calls).new_total();
    let may_be_hidden = moved.has_unrelated_calls && failures.fraction() >= BROKEN_SHARE;
    !may_be_hidden && !has_more_failures(&moved.statistics, totals)
}

fn has_more_failures(
    backend: &JudgeTargetStatistics<'_>,
    totals: &JudgeTargetStatistics<'_>,
) -> bool {
    let CountsPerRequest { new, baselines } = rates(backend, &failed_calls, totals);
    let pooled: RequestRatio = baselines.iter().copied().sum();
    let exceeds_each = baselines.iter().all(|it| new.fraction() > it.fraction());
    baselines.is_empty() || (exceeds_each && new.z_score(pooled) >= MORE_FAILURES_Z)
}

/// Whether the backend gets clearly fewer calls than before, as it does behind a new token check, rate limit or cache.
fn has_fewer_calls(backend: &JudgeTarget<'_>, totals: &JudgeTargetStatistics<'_>) -> bool {
    let calls = |series: &PackedSeries<'_>| {
        let total = failed_calls(series).total;
        RequestRatio {
            count: total,
            total,
        }
    };
    let CountsPerRequest { new, baselines } = rates(&backend.statistics, &calls, totals);
    let usual = baselines
        .into_iter()
        .map(RequestRatio::fraction)
        .reduce(f64::min);
    backend.impact.is_changed && usual.is_some_and(|it| new.fraction() < FEWER_CALLS_RATIO * it)
}

/// Detects changed endpoints with far fewer responses than their baselines predict. Requests are counted when they end, so this
/// is the only sign of a hanging endpoint until its timeout, and of browsers that CORS turns away.
pub(super) fn check_missing_requests(
    endpoints: &[JudgeTarget<'_>],
    totals: &JudgeTargetStatistics<'_>,
    findings: &mut FindingCollector,
) {
    for endpoint in endpoints
        .iter()
        .filter(|endpoint| endpoint.impact.is_changed)
    {
        // A longer `max_age` makes preflights rare, and the requests of a removed endpoint move to another route.
        let is_preflight = endpoint
            .endpoints
            .iter()
            .all(|(_, method)| *method == "OPTIONS");
        if is_preflight || endpoint.is_unrouted() || endpoint.impact.is_removed {
            continue;
        }
        let CountsPerRequest { new, baselines } = rates(&endpoint.statistics, &responses, totals);
        let usual = baselines
            .into_iter()
            .map(RequestRatio::fraction)
            .reduce(f64::min);
        let expected = usual.unwrap_or(0.0) * new.total as f64;
        let is_starved =
            expected >= MIN_EXPECTED_RESPONSES && (new.count as f64) < STARVED_RATIO * expected;
        let is_silent = expected >= MIN_SUSPECT_RESPONSES && new.count == 0;
        if !is_starved && !is_silent {
            continue;
        }
        let reason = RolloutReason::MissingRequests {
            subject: endpoint.subject.clone(),
            received: new.count,
            expected: expected.round() as u64,
        };
        let certainty = if is_starved && findings.context.is_final_test {
            FindingCertainty::Confirmed
        } else {
            FindingCertainty::Suspected
        };
        findings.add(reason, certainty);
    }
}

/// Whether the switched nodes' new failures come from additional requests, such as a scanner's, because those nodes still have
/// their usual share of the fleet's successes. Clients that retry failed requests on the same node produce the same pattern, so
/// this test applies only if the change is an unlikely cause.
pub(super) fn are_failures_additional(series: &RatioTimeSeries) -> bool {
    let successes = |it: RequestRatio| it.inverted().count as f64;
    let (new, old) = (series.new_total(), series.old_total());
    let references = [series.latest_past, series.peers_past, old];
    if references
        .iter()
        .any(|it| it.inverted().count < MIN_BASELINE)
    {
        return false;
    }
    let expected = successes(old) * successes(series.latest_past) / successes(series.peers_past);
    let usual_odds = |it: RequestRatio| it.count as f64 / successes(it);
    let additional =
        new.count as f64 - expected * usual_odds(old).max(usual_odds(series.latest_past));
    let lost = expected - successes(new);
    // The successes must be near the expected number in both directions. Many more would mean that traffic has shifted between
    // nodes, which invalidates the estimate.
    additional >= MIN_ADDITIONAL_FAILURES.max(MIN_ADDITIONAL_RATIO * expected)
        && lost.abs() < additional.min(expected) / 2.0
}
