//! Judges endpoints that the change adds to the callers of a backend. Calls are not counted per endpoint, so the other callers'
//! successes can hide that all of the added endpoint's calls fail.

use std::collections::BTreeMap;

use super::assessment::{FindingCertainty, MIN_BASELINE};
use super::responses::failed_or_incomplete;
use super::statuses::{failed_calls, mostly_fails};
use super::target::JudgeTarget;
use super::{FindingCollector, JudgeInput};
use crate::rollout::impact::backend_key;
use crate::rollout::{FindingSubject, RequestRatio, RolloutReason};

/// Whether the change only adds endpoints to a backend's callers. Their failed calls, such as 404 for unknown ids, have no
/// baseline, and must not count as a regression of the existing callers.
pub(super) fn has_only_added_callers(input: &JudgeInput<'_>, backend: &JudgeTarget<'_>) -> bool {
    let is_added = |it: &(&str, &str)| input.impact.for_endpoint(it.0, it.1).is_added;
    backend.is_shared && backend.endpoints.iter().all(is_added)
}

/// An added endpoint has no baseline, and a CEL rule may skip one of its backends on purpose. So its incomplete responses count
/// only if failed calls explain them.
pub(super) fn check_added_endpoints(
    endpoints: &[JudgeTarget<'_>],
    backends: &[JudgeTarget<'_>],
    findings: &mut FindingCollector,
) {
    let mut failures = BTreeMap::new();
    for backend in backends.iter().filter(|backend| backend.is_shared) {
        if let FindingSubject::Backend(pattern) = &backend.subject {
            let calls = backend.statistics.series(&failed_calls).new_total();
            failures.insert(backend_key(pattern), calls.count);
        }
    }
    for endpoint in endpoints.iter().filter(|endpoint| endpoint.impact.is_added) {
        let patterns = endpoint.impact.backends.iter();
        let failed_calls = patterns.filter_map(|pattern| failures.get(&backend_key(pattern)));
        let failed_calls = failed_calls.copied().max().unwrap_or(0);
        let new = findings.outside_outages(&endpoint.failures(&failed_or_incomplete));
        if mostly_fails(new, MIN_BASELINE) && 2 * failed_calls >= new.count {
            let reason = RolloutReason::Incomplete {
                subject: endpoint.subject.clone(),
                new,
                old: RequestRatio::default(),
            };
            findings.add(reason, FindingCertainty::Confirmed);
        }
    }
}
