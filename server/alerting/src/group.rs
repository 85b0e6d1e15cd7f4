//! The incidents that have one cause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use krakend_domain::{
    CauseKind, ClusterState, Incident, IncidentSeverity, IncidentStatus, IncidentSubject,
    IncidentValue, plural,
};

use crate::AlarmKind;
use crate::title::{capitalise, incident_title, render};
use crate::track::MAX_GROUP_SIZE;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncidentGroup {
    /// The id of the first incident.
    pub id: u64,
    /// Oldest first, and never empty.
    pub members: Vec<Arc<Incident>>,
}

impl IncidentGroup {
    /// All stored incidents, by group.
    pub fn all(state: &ClusterState) -> BTreeMap<u64, Self> {
        let mut groups = BTreeMap::new();
        for incident in state.incidents().rev() {
            let id = state.incident_group(incident.id);
            let group = groups.entry(id).or_insert_with(|| Self {
                id,
                members: Vec::new(),
            });
            group.members.push(incident.clone());
        }
        groups
    }

    pub fn single(incident: Arc<Incident>) -> Self {
        Self {
            id: incident.id,
            members: vec![incident],
        }
    }

    /// The incident that stands for the group: open, severe, active, about an objective or an endpoint, and
    /// early, in this order.
    pub fn lead(&self) -> &Arc<Incident> {
        let rank = |incident: &&Arc<Incident>| {
            let specificity = match incident.key.subject {
                IncidentSubject::Objective(_) => 2,
                IncidentSubject::Endpoint { .. } => 1,
                _ => 0,
            };
            (
                incident.is_open(),
                incident.severity,
                incident.status == IncidentStatus::Active,
                specificity,
                Reverse(incident.id),
            )
        };
        self.members
            .iter()
            .max_by_key(rank)
            .unwrap_or(&self.members[0])
    }

    /// For example, `orders:8000 refuses connections; 15 endpoints fail`.
    pub fn title(&self, state: &ClusterState) -> String {
        self.title_with(state, self.lead().worst)
    }

    /// The title with this value of the lead.
    pub fn title_with(&self, state: &ClusterState, value: Option<IncidentValue>) -> String {
        let lead = self.lead();
        let is_plain = self.members.len() == 1
            && !AlarmKind::of(&lead.key).is_some_and(AlarmKind::measures_requests);
        match state.incident_cause(lead.id).filter(|_| !is_plain) {
            None => incident_title(state, lead, value),
            Some(cause) if cause.kind == CauseKind::Version => {
                format!(
                    "{}; {}",
                    capitalise(&self.effect(state, value)),
                    cause.summary
                )
            }
            Some(cause) if cause.kind == CauseKind::Host => {
                format!("{}; {}", cause.summary, self.effect(state, value))
            }
            Some(cause) => format!(
                "{}; {}",
                capitalise(&cause.summary),
                self.effect(state, value)
            ),
        }
    }

    fn effect(&self, state: &ClusterState, value: Option<IncidentValue>) -> String {
        let lead = self.lead();
        let subjects = self
            .members
            .iter()
            .filter(|member| member.is_open() == lead.is_open())
            .map(|member| &member.key.subject);
        let endpoints: BTreeSet<_> = subjects
            .filter(|subject| matches!(subject, IncidentSubject::Endpoint { .. }))
            .collect();
        if endpoints.len() < 2 {
            return render(state, lead, value);
        }
        let is_active = self
            .members
            .iter()
            .any(|member| member.status == IncidentStatus::Active);
        let verb = match (lead.severity, is_active) {
            (IncidentSeverity::Critical, true) => "fail",
            (IncidentSeverity::Critical, false) => "failed",
            (_, true) => "are affected",
            (_, false) => "were affected",
        };
        let bound = if endpoints.len() >= MAX_GROUP_SIZE {
            "at least "
        } else {
            ""
        };
        format!("{bound}{} {verb}", plural(endpoints.len(), "endpoint"))
    }
}
