//! Detects a host that the change adds and that does not work. The gateway gives its turns to the backend's other hosts, so no
//! client notices it, and the backend's failure rate may not rise.

use std::collections::BTreeSet;

use super::assessment::{FindingCertainty, MIN_BASELINE};
use super::statistics::BROKEN_SHARE;
use super::statuses::failed_calls;
use super::target::JudgeTarget;
use super::{FindingCollector, JudgeInput};
use crate::rollout::{FindingKind, RequestRatio, RolloutReason};

/// This many calls to a host that fails them extend the window.
const MIN_SUSPECT_CALLS: u64 = 2;

/// The finding waits for the window's end, because it hurts no client and the host may be starting.
pub(super) fn check(
    input: &JudgeInput<'_>,
    backends: &[JudgeTarget<'_>],
    findings: &mut FindingCollector,
) {
    let changes_backends =
        |(path, method): &(&str, &str)| input.impact.for_endpoint(path, method).backends_changed;
    let is_broken =
        |calls: &RequestRatio| calls.total >= MIN_SUSPECT_CALLS && calls.fraction() >= BROKEN_SHARE;
    let is_working = |calls: &RequestRatio| calls.total > 0 && calls.fraction() < 0.5;
    let known = BTreeSet::from_iter(
        backends
            .iter()
            .flat_map(|backend| backend.statistics.baseline_hosts()),
    );
    let has_window_ended = input.until_ms - input.since_ms >= input.rollout.rules.verify_ms;
    for backend in backends {
        if !backend.endpoints.iter().any(changes_backends) {
            continue;
        }
        let by_host = backend.statistics.new_by_host(&failed_calls);
        if !by_host.values().any(is_working) {
            continue;
        }
        for (host, calls) in by_host {
            if known.contains(host) || !is_broken(&calls) {
                continue;
            }
            let reason = RolloutReason::Errors {
                subject: backend.subject.clone(),
                new: calls,
                old: RequestRatio::default(),
            };
            let is_expected = backend.is_expected(input, FindingKind::Errors);
            let certainty = if has_window_ended && calls.total >= MIN_BASELINE {
                FindingCertainty::Confirmed
            } else {
                FindingCertainty::Suspected
            };
            findings.add(reason, certainty, is_expected);
        }
    }
}
