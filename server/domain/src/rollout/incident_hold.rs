//! Holds a rollout while a critical incident blames its version. The alarm rules see what the judge does not compare, such as a
//! team's objective.

use super::{Rollout, RolloutChange, RolloutReason, RolloutStep};
use crate::{ClusterState, IncidentSeverity, IncidentSubject};

/// Replaces a step that would advance the rollout. The judge goes on meanwhile, and may still roll it back.
pub(super) fn hold(
    rollout: &Rollout,
    state: &ClusterState,
    step: Option<RolloutStep>,
) -> Option<RolloutStep> {
    let is_held = matches!(rollout.reason, Some(RolloutReason::Incident { .. }));
    let advances = matches!(step, Some(RolloutStep::Pass(_) | RolloutStep::Switch(_)));
    if !(is_held || advances) || matches!(step, Some(RolloutStep::Fail(..))) {
        return step;
    }
    match blaming_incident(rollout, state) {
        None if is_held => Some(RolloutStep::Hold(None)),
        Some(_) if advances && is_held => None,
        Some(reason) if advances => Some(RolloutStep::Hold(Some(reason))),
        _ => step,
    }
}

fn blaming_incident(rollout: &Rollout, state: &ClusterState) -> Option<RolloutReason> {
    let has_switched = rollout.members().any(|member| member.ordered.is_some());
    if rollout.change != RolloutChange::Version || rollout.options.urgent.is_some() || !has_switched
    {
        return None;
    }
    let blaming = state.open_incidents().filter(|incident| {
        incident.severity == IncidentSeverity::Critical
            && incident.key.fleet.as_ref() == Some(&rollout.fleet)
            && incident.version == Some(rollout.version)
            && !matches!(incident.key.subject, IncidentSubject::Rollout(_))
    });
    let mut reasons = blaming.map(|incident| RolloutReason::Incident {
        id: state.incident_group(incident.id),
    });
    reasons.find(|reason| !rollout.accepted.contains(reason))
}
