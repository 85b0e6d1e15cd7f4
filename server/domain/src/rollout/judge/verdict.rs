//! Turns the findings that count into a verdict.

use super::assessment::{FindingCertainty, MIN_BASELINE};
use super::excuses::UnexcusedFindings;
use super::target::JudgeTargets;
use super::{JudgeInput, lockout, outage, processes, statuses};
use crate::rollout::{FindingKind, RolloutReason};

/// The conclusion from comparing the nodes that have a rollout's change with their baselines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JudgeVerdict {
    /// No switched node has sent a whole sample yet.
    NoSamples,
    Healthy,
    /// The window cannot be judged, because it has too few requests or no baseline.
    Quiet,
    /// The window must continue: a difference may be due to chance, responses are missing, or the warm-up is not over.
    Undecided,
    /// The switched nodes show a regression against every baseline that exists: the old nodes, and their own traffic before the
    /// switch. This verdict takes effect immediately.
    Worse(RolloutReason),
    /// A switched node gets no requests, or none for a removed endpoint that old nodes still serve. This verdict takes effect at
    /// the window's end.
    Idle(RolloutReason),
    /// Both the switched and the old nodes fail. This verdict takes effect at the window's end.
    Outage(RolloutReason),
}

pub(super) struct JudgeDecision {
    pub verdict: JudgeVerdict,
    /// Whether the switched nodes or the baselines have too few requests.
    pub is_quiet: bool,
    /// See [`lockout`].
    pub ends_lockout: bool,
}

pub(super) fn decide(
    input: &JudgeInput<'_>,
    targets: &JudgeTargets<'_>,
    findings: &UnexcusedFindings,
) -> JudgeDecision {
    let min_requests = input.options.settings.min_requests();
    let ends_lockout = lockout::may_end_lockout(input, &targets.endpoints);
    // Count only routed requests towards the minimum. Unrouted ones come from scanners and misdirected probes, and say nothing
    // about the version's endpoints.
    let routed = targets
        .endpoints
        .iter()
        .filter(|endpoint| !endpoint.is_unrouted());
    let judged: u64 = routed
        .map(|endpoint| endpoint.statistics.new_requests())
        .sum();
    // Pre-switch traffic that includes earlier versions only shows how the switched nodes usually differ from the old ones. It is
    // not a sufficient baseline unless the old nodes have requests too.
    let lacks_old_nodes = input.history.spans_versions
        && targets.totals.old_requests() < MIN_BASELINE.min(min_requests)
        && !input.rollout.is_watched();
    let lacks_baseline = !targets.has_baseline(input) || lacks_old_nodes;
    let is_quiet = judged < min_requests || (lacks_baseline && !ends_lockout);
    let verdict = if ends_lockout && !input.intervals.is_empty() {
        lockout::verdict(input, is_quiet)
    } else {
        verdict(input, targets, findings, is_quiet)
    };
    JudgeDecision {
        verdict,
        is_quiet,
        ends_lockout,
    }
}

fn verdict(
    input: &JudgeInput<'_>,
    targets: &JudgeTargets<'_>,
    findings: &UnexcusedFindings,
    is_quiet: bool,
) -> JudgeVerdict {
    let endpoints = &targets.endpoints;
    let is_new = |found: &RolloutReason| {
        let mut accepted = input.rollout.accepted.iter();
        !accepted.any(|reason| reason.is_same_finding(found))
    };
    let idle = processes::idle(input).filter(|_| !input.accepts(FindingKind::NoTraffic, None));
    let is_inconclusive = !findings.suspected.is_empty() || idle.is_some();
    let is_warm = input
        .intervals
        .iter()
        .any(|interval| !interval.new.warm.is_empty());
    let outage = || outage::current(input, endpoints).or(findings.possible_overload.clone());
    if let Some(reason) = &findings.confirmed {
        JudgeVerdict::Worse(reason.clone())
    } else if input.intervals.is_empty() {
        JudgeVerdict::NoSamples
    } else if let Some((reason, FindingCertainty::Confirmed)) = idle {
        JudgeVerdict::Idle(reason)
    } else if let Some(reason) = statuses::removed_in_use(input, endpoints) {
        JudgeVerdict::Idle(reason)
    } else if let Some(reason) = outage().filter(is_new) {
        JudgeVerdict::Outage(reason)
    } else if (!is_warm && !is_quiet) || (is_inconclusive && input.may_extend()) {
        JudgeVerdict::Undecided
    } else if is_quiet {
        JudgeVerdict::Quiet
    } else {
        JudgeVerdict::Healthy
    }
}
