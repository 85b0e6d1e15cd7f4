//! Detects a host that the change adds and that does not work. The gateway gives its turns to the backend's other hosts, so the
//! backend's failure rate may not rise. And a rare endpoint has too few requests for a comparison of rates.

use std::collections::BTreeSet;

use super::assessment::{FindingCertainty, MIN_BASELINE};
use super::statistics::BROKEN_SHARE;
use super::statuses::failed_calls;
use super::target::JudgeTarget;
use super::{FindingCollector, JudgeInput};
use crate::rollout::{RequestRatio, RolloutReason};

/// This many calls suffice for a finding when the window cannot be extended further.
const MIN_FINAL_CALLS: u64 = 3;

pub(super) fn check(
    input: &JudgeInput<'_>,
    backends: &[JudgeTarget<'_>],
    findings: &mut FindingCollector,
) {
    let called_before = BTreeSet::from_iter(
        backends
            .iter()
            .flat_map(|backend| backend.statistics.baseline_hosts()),
    );
    for backend in backends {
        let callers = backend.endpoints.iter();
        let callers = callers.map(|(path, method)| input.impact.for_endpoint(path, method));
        let callers = Vec::from_iter(callers.filter(|caller| caller.backends_changed));
        let by_host = backend.statistics.new_by_host(&failed_calls);
        let on_old_nodes = backend.statistics.series(&failed_calls).old_total();
        let replaces_working_host =
            on_old_nodes.total >= MIN_FINAL_CALLS && on_old_nodes.fraction() < 1.0 - BROKEN_SHARE;
        if callers.is_empty() || !(replaces_working_host || by_host.values().any(is_working)) {
            continue;
        }
        for (host, calls) in by_host {
            // The documents do not show a host that comes from a node's variable or from DNS.
            let mut listed = callers.iter().flat_map(|caller| &caller.added_hosts);
            if called_before.contains(host) && !listed.any(|added| added == host) {
                continue;
            }
            if let Some(certainty) = certainty(input, host, calls) {
                findings.add(reason(backend, host, calls), certainty);
            }
        }
    }
}

fn is_working(calls: &RequestRatio) -> bool {
    calls.total > 0 && calls.fraction() < 0.5
}

/// Whether the change adds hosts to a backend, whose former hosts fail hardly any call. The added ones are then judged by [`check`]
/// alone, which allows them time to start.
pub(super) fn has_working_former_host(input: &JudgeInput<'_>, backend: &JudgeTarget<'_>) -> bool {
    let callers = backend.endpoints.iter();
    let added =
        callers.flat_map(|(path, method)| &input.impact.for_endpoint(path, method).added_hosts);
    let added = BTreeSet::from_iter(added.map(String::as_str));
    if added.is_empty() {
        return false;
    }
    let by_host = backend.statistics.new_by_host(&failed_calls);
    let former = by_host
        .into_iter()
        .filter(|(host, _)| !added.contains(host));
    let calls: RequestRatio = former.map(|(_, calls)| calls).sum();
    calls.total > 0 && calls.fraction() <= input.options.settings.error_margin()
}

/// The finding waits for the window's end, because the host may be starting. Failures that many clients see have their own test.
fn certainty(input: &JudgeInput<'_>, host: &str, calls: RequestRatio) -> Option<FindingCertainty> {
    if calls.total == 0 || calls.fraction() < BROKEN_SHARE {
        return None;
    }
    let has_window_ended = input.until_ms - input.since_ms >= input.rollout.rules.verify_ms;
    // A host that the gateways avoid gets only probes, so waiting adds little.
    let required_calls = if input.may_extend() && !is_avoided(input, host) {
        MIN_BASELINE
    } else {
        MIN_FINAL_CALLS
    };
    if has_window_ended && calls.total >= required_calls {
        return Some(FindingCertainty::Confirmed);
    }
    Some(FindingCertainty::Suspected)
}

fn is_avoided(input: &JudgeInput<'_>, host: &str) -> bool {
    let nodes = input.state.nodes_of(&input.rollout.fleet);
    let mut ejected = nodes.flat_map(|node| input.state.ejected_hosts(node));
    ejected.any(|ejected| ejected.host == host)
}

fn reason(backend: &JudgeTarget<'_>, host: &str, calls: RequestRatio) -> RolloutReason {
    let subject = backend.subject.clone();
    RolloutReason::DeadHost {
        subject,
        host: host.to_owned(),
        calls,
    }
}
