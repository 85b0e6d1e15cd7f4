//! Judges backends that several endpoints call. Their calls are not counted per endpoint, so a busy endpoint's usual failures can
//! hide that a rare endpoint's calls all fail. That endpoint still responds with 200 if it has another backend, but its responses
//! are incomplete.

use std::collections::BTreeMap;

use super::assessment::{FindingCertainty, FindingThreshold, MIN_BASELINE};
use super::statuses::{ERROR_ODDS, cold_cache_floor, failed_calls, mostly_fails, server_errors};
use super::target::JudgeTarget;
use super::{FindingCollector, JudgeInput};
use crate::EndpointSample;
use crate::rollout::impact::backend_key;
use crate::rollout::{FindingKind, FindingSubject, JUDGE_LEVEL, RequestRatio, RolloutReason};
use crate::series::PackedSeries;

/// An added backend may fail for many requests, as a lookup of optional data does. It counts as broken above this share.
const ADDED_BACKEND_SHARE: f64 = 0.5;

fn failed_or_incomplete(series: &PackedSeries<'_>) -> RequestRatio {
    let id = u64::from(EndpointSample::INCOMPLETE);
    let incomplete = series.counters().find(|it| it.0 == id).map_or(0, |it| it.1);
    let RequestRatio { count, total } = server_errors(series);
    RequestRatio {
        count: (count + incomplete).min(total),
        total,
    }
}

/// Whether the change only adds endpoints to a backend's callers. Their failed calls, such as 404 for unknown ids, have no
/// baseline, and must not count as a regression of the existing callers.
pub(super) fn has_only_added_callers(input: &JudgeInput<'_>, backend: &JudgeTarget<'_>) -> bool {
    let is_added = |it: &(&str, &str)| input.impact.for_endpoint(it.0, it.1).is_added;
    backend.is_shared && backend.endpoints.iter().all(is_added)
}

/// Tests each changed endpoint with a shared backend for an increase in failed or incomplete responses.
pub(super) fn check(
    input: &JudgeInput<'_>,
    endpoints: &[JudgeTarget<'_>],
    backends: &[JudgeTarget<'_>],
    findings: &mut FindingCollector,
) {
    if input.state.meta().feature_level < JUDGE_LEVEL {
        return;
    }
    let shared = backends.iter().filter_map(|it| match &it.subject {
        FindingSubject::Backend(pattern) if it.is_shared => {
            let failures = it.statistics.series(&failed_calls).new_total().count;
            (failures > 0).then(|| (backend_key(pattern), failures))
        }
        _ => None,
    });
    let shared: BTreeMap<_, _> = shared.collect();
    for endpoint in endpoints.iter().filter(|it| it.impact.is_changed) {
        let patterns = endpoint.impact.backends.iter();
        let failures = patterns.filter_map(|it| shared.get(&backend_key(it))).max();
        let Some((certainty, new, old)) =
            failures.and_then(|it| assess(input, endpoint, *it, findings))
        else {
            continue;
        };
        let subject = endpoint.subject.clone();
        let is_expected = endpoint.is_expected(input, FindingKind::Errors);
        findings.add(
            RolloutReason::Incomplete { subject, new, old },
            certainty,
            is_expected,
        );
    }
}

/// Returns the certainty of a regression, and the shares with and without the change.
fn assess(
    input: &JudgeInput<'_>,
    endpoint: &JudgeTarget<'_>,
    backend_failures: u64,
    findings: &FindingCollector,
) -> Option<(FindingCertainty, RequestRatio, RequestRatio)> {
    let (impact, series) = (&endpoint.impact, endpoint.failures(&failed_or_incomplete));
    let failed = endpoint.failures(&server_errors).new_total().count;
    let incomplete = series.new_total().count.saturating_sub(failed);
    // A response is also incomplete if it is empty, or if a CEL rule skips a backend, neither of which is a failure.
    if incomplete == 0 || 2 * backend_failures < incomplete {
        return None;
    }
    if impact.is_added {
        let new = findings.outside_outages(&series);
        let found = (FindingCertainty::Confirmed, new, RequestRatio::default());
        return mostly_fails(new, MIN_BASELINE).then_some(found);
    }
    let adds_backend = impact.added_backends.len() > impact.former_backends.len();
    let threshold = FindingThreshold {
        odds: ERROR_ODDS,
        margin: input.options.settings.error_margin(),
        floor: if adds_backend {
            ADDED_BACKEND_SHARE
        } else {
            cold_cache_floor(endpoint, &failed_or_incomplete)
        },
        is_touched: true,
        follows_clients: false,
        starts_at_switch: true,
    };
    let found = series.assess(threshold, findings.context)?;
    Some((found.certainty, found.new, found.baseline))
}
