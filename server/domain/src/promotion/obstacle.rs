//! Finds what keeps a source's service from proving anything: an incident that blames its owner,
//! a regression since its rollout, or a fleet without a node.

use super::{SourceRecord, UnprovenSource};
use crate::{
    CauseKind, ClusterState, ENDPOINTS_GONE_KIND, FleetName, Incident, IncidentStatus,
    IncidentSubject, Millis, NodeState, Owner, RolloutChange, RolloutPhase, SAFE_DEFAULTS_LEVEL,
    VersionRecord,
};

pub(crate) struct ServiceObstacle {
    pub reason: UnprovenSource,
    pub since_ms: Millis,
}

impl ClusterState {
    /// A serving source is also blamed for the faults of its owner's earlier ones that go on.
    pub(crate) fn service_obstacle(
        &self,
        fleet: &FleetName,
        source: &SourceRecord,
        now: Millis,
    ) -> Option<ServiceObstacle> {
        if self.meta.feature_level < SAFE_DEFAULTS_LEVEL {
            return None;
        }
        let blaming = self.incidents().rfind(|incident| {
            if source.is_serving() && incident.status != IncidentStatus::Active {
                return false;
            }
            self.version_blamed_on(fleet, &source.owner, incident)
                .is_some_and(|version| {
                    source.is_serving() || version.parts.get(&source.owner) == Some(&source.change)
                })
        });
        if let Some(incident) = blaming {
            return Some(ServiceObstacle {
                reason: UnprovenSource::Blamed(incident.id),
                since_ms: incident.started_ms,
            });
        }
        if !source.is_serving() {
            return None;
        }
        if self.has_regressed(fleet, &source.owner) {
            return Some(ServiceObstacle {
                reason: UnprovenSource::Regressed,
                since_ms: now,
            });
        }
        let mut nodes = self.nodes_of(fleet);
        if nodes.any(|node| node.state == NodeState::Active) {
            return None;
        }
        Some(ServiceObstacle {
            reason: UnprovenSource::NoNode,
            since_ms: now,
        })
    }

    /// Whether the judge finds that the fleet serves worse since a rollout of this owner's change.
    pub(crate) fn has_regressed(&self, fleet: &FleetName, owner: &Owner) -> bool {
        self.latest_rollout(fleet).is_some_and(|rollout| {
            rollout.phase == RolloutPhase::Complete
                && rollout.change == RolloutChange::Version
                && rollout.reason.is_some()
                && self
                    .changes_in(rollout)
                    .any(|change| change.owner() == owner)
        })
    }

    /// The version that caused the incident, if the fault is in this owner's change. Of several
    /// owners that share the version, only the failing endpoint's is blamed.
    fn version_blamed_on(
        &self,
        fleet: &FleetName,
        owner: &Owner,
        incident: &Incident,
    ) -> Option<&VersionRecord> {
        // An intended removal lasts until its clients give up, and a failed rollout serves nothing.
        if incident.key.fleet.as_ref() != Some(fleet)
            || incident.key.kind == ENDPOINTS_GONE_KIND
            || self.incident_cause(incident.id)?.kind != CauseKind::Version
        {
            return None;
        }
        let version = self.version(fleet, incident.version?)?;
        if !self.version_status(fleet, version.number).is_accepted() {
            return None;
        }
        let replaced = self.version(fleet, self.replaced_version(fleet, version.number))?;
        let changed: Vec<_> = version
            .parts
            .iter()
            .filter(|(part, change)| replaced.parts.get(*part) != Some(*change))
            .map(|(part, _)| part)
            .collect();
        if !changed.contains(&owner) {
            return None;
        }
        let team = self.team_of_incident(incident.id);
        let owns_endpoint = matches!(incident.key.subject, IncidentSubject::Endpoint { .. })
            && team == owner.team();
        (changed.len() == 1 || owns_endpoint).then_some(version)
    }
}
