//! The actions that may end an incident.

use krakend_alerting::AlarmKind;
use krakend_api::IncidentRemedy;
use krakend_domain::{
    ChangeId, ChangeStatus, ClusterState, FleetName, Incident, IncidentSeverity, IncidentStatus,
    IncidentSubject, Millis, RolloutAction,
};

use super::IncidentView;
use crate::bundled_certificates::safe_version_before;

impl IncidentView<'_> {
    pub(super) fn remedies(&self, incident: &Incident) -> Vec<IncidentRemedy> {
        let Some(fleet) = incident
            .key
            .fleet
            .as_ref()
            .filter(|_| incident.status == IncidentStatus::Active)
        else {
            return Vec::new();
        };
        if let Some(review) = self.review_remedy(fleet, incident) {
            return vec![review];
        }
        use AlarmKind::{GatewayRestarting, NodeFailing, NodeHanging, NodeRefusing};
        match (AlarmKind::of(&incident.key), &incident.key.subject) {
            (_, IncidentSubject::Rollout(id)) => self.rollout_remedies(fleet, *id),
            (
                Some(kind @ (NodeFailing | NodeRefusing | NodeHanging | GatewayRestarting)),
                IncidentSubject::Node(id),
            ) if incident.version.is_none() => {
                let command = |action| {
                    format!(
                        "krakend-cluster-manager nodes {action} {}",
                        id.to_prefixed_string()
                    )
                };
                // The incident is critical if the other nodes have the same problem.
                let has_others = incident.severity < IncidentSeverity::Critical
                    && self.state.undrained_nodes(fleet).any(|it| it.id != *id);
                let drain = (has_others && self.state.draining(*id).is_none())
                    .then(|| remedy("drain", "Drain the node", command("drain")));
                // A node reloads its certificates and keys by itself.
                let restart = (kind != NodeRefusing)
                    .then(|| remedy("restart", "Restart its gateway", command("restart")));
                drain.into_iter().chain(restart).collect()
            }
            _ => Vec::from_iter(
                incident
                    .version
                    .and_then(|version| rollback_remedy(self.state, fleet, version, self.now)),
            ),
        }
    }

    fn review_remedy(&self, fleet: &FleetName, incident: &Incident) -> Option<IncidentRemedy> {
        let mut waiting = self
            .state
            .changes(fleet)
            .rev()
            .filter(|change| change.status == ChangeStatus::AwaitingApproval);
        let change = match (AlarmKind::of(&incident.key)?, &incident.key.subject) {
            (AlarmKind::TeamApprovalPending, IncidentSubject::Team(team)) => {
                waiting.find(|change| change.owner().team() == Some(team))?
            }
            (AlarmKind::TeamApprovalPending, IncidentSubject::TeamChange { number, .. }) => {
                waiting.find(|change| change.id == ChangeId::Team(*number))?
            }
            (AlarmKind::RolloutAwaitingApproval, IncidentSubject::Rollout(id)) => waiting
                .find(|change| change.owner().team().is_none() && change.rollout == Some(*id))?,
            _ => return None,
        };
        let command = format!(
            "krakend-cluster-manager queue show {} --fleet {fleet}",
            change.id
        );
        Some(IncidentRemedy {
            change: Some(change.id.to_string()),
            ..remedy("review", "Review", command)
        })
    }

    fn rollout_remedies(&self, fleet: &FleetName, id: u64) -> Vec<IncidentRemedy> {
        let Some(rollout) = self.state.latest_rollout(fleet).filter(|it| it.id == id) else {
            return Vec::new();
        };
        let actions = [
            (RolloutAction::Approve, "approve", "Approve"),
            (RolloutAction::Abort, "abort", "Abort the rollout"),
            (RolloutAction::Resume, "resume", "Resume"),
            (RolloutAction::Retry, "retry", "Retry"),
        ];
        // A retry publishes the same change again, which is no remedy if the change itself was at fault.
        let may_retry = !rollout.barred && self.state.unconfirmed_rollbacks(rollout).is_empty();
        let allowed = actions.into_iter().filter(|(action, ..)| {
            rollout.allows(*action) && (may_retry || *action != RolloutAction::Retry)
        });
        allowed
            .map(|(_, name, label)| remedy(name, label, rollout.command(name)))
            .collect()
    }
}

/// A rollback is offered only while the fleet serves the version with which the problem began, or a later one that builds on it.
pub fn rollback_remedy(
    state: &ClusterState,
    fleet: &FleetName,
    blamed: u64,
    now: Millis,
) -> Option<IncidentRemedy> {
    let version = safe_version_before(state, fleet, blamed, now)?;
    let command = format!("krakend-cluster-manager config rollback {version} --fleet {fleet}");
    Some(IncidentRemedy {
        version: Some(version),
        ..remedy("roll-back", &format!("Roll back to v{version}"), command)
    })
}

fn remedy(action: &str, label: &str, command: String) -> IncidentRemedy {
    IncidentRemedy {
        action: action.into(),
        label: label.into(),
        version: None,
        change: None,
        command,
    }
}
