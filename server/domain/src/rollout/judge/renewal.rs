//! Detects a change that replaces an invalid certificate. Its baselines are worthless: the old nodes serve nobody, and the traffic
//! from before the expiry lacks the backend failures that have begun since. A rollback would lock all clients out again.

use super::target::JudgeTarget;
use super::{JudgeInput, JudgeVerdict, processes};
use crate::rollout::FindingKind;

pub(super) fn ends_certificate_outage(
    input: &JudgeInput<'_>,
    endpoints: &[JudgeTarget<'_>],
) -> bool {
    let (state, rollout) = (input.state, input.rollout);
    let start = rollout.started_ms..rollout.started_ms + 1;
    let is_valid = |id| !state.has_invalid_certificate(id, input.until_ms);
    input.impact.changes_listener()
        && (state.certificate_outages(&rollout.fleet, start).next()).is_some()
        && input.new_nodes.iter().all(|it| is_valid(it.node.id))
        && !do_old_nodes_serve(endpoints)
}

/// Any routed request is an improvement, whatever its response. `quiet` is whether there are too few of them.
pub(super) fn verdict(input: &JudgeInput<'_>, quiet: bool) -> JudgeVerdict {
    match processes::crashes(input).filter(|_| !input.accepts(FindingKind::Restarts, None)) {
        Some(reason) => JudgeVerdict::Worse(reason),
        None if quiet => JudgeVerdict::Quiet,
        None => JudgeVerdict::Healthy,
    }
}

/// Clients that do not verify the certificate, or have an open connection, still give the old nodes a baseline.
fn do_old_nodes_serve(endpoints: &[JudgeTarget<'_>]) -> bool {
    let (unrouted, routed): (Vec<_>, Vec<_>) = endpoints.iter().partition(|it| it.is_unrouted());
    let [unrouted, routed]: [u64; 2] =
        [unrouted, routed].map(|it| it.iter().map(|it| it.statistics.old_requests()).sum());
    routed > unrouted
}
