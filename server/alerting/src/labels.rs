//! The labels by which destinations and silences select incidents.

use krakend_domain::{
    CauseKind, ClusterState, Incident, IncidentCause, IncidentKey, IncidentLabels, IncidentSubject,
    LabelMatchers,
};

use crate::configuration::host_name;
use crate::subject_name;

/// The labels that an objective cannot set: ours, and those that an Alertmanager gets besides.
pub const BUILT_IN_LABELS: [&str; 12] = [
    "alertname",
    "cause",
    "endpoint",
    "fleet",
    "host",
    "incident_uid",
    "kind",
    "manager",
    "node",
    "objective",
    "severity",
    "source",
];

/// An incident from below feature level 13 has only the labels that follow from its key.
pub fn incident_labels(state: &ClusterState, incident: &Incident) -> IncidentLabels {
    let mut labels = match state.incident_details(incident.id) {
        Some(details) => details.labels.clone(),
        None => labels_at_opening(state, &incident.key, None),
    };
    labels.insert("kind".into(), incident.key.kind.clone());
    labels
}

/// The incident's labels once for each host of its cause, because replicas that fail together share
/// one `host` label.
pub(crate) fn labels_by_host(state: &ClusterState, incident: &Incident) -> Vec<IncidentLabels> {
    let labels = incident_labels(state, incident);
    let hosts = state
        .incident_cause(incident.id)
        .into_iter()
        .flat_map(|cause| &cause.hosts);
    let each = hosts.map(|host| {
        let mut labels = labels.clone();
        labels.insert("host".into(), host.clone());
        labels
    });
    let each: Vec<_> = each.collect();
    if each.is_empty() { vec![labels] } else { each }
}

/// Whether the labels match, for any of the incident's hosts.
pub fn matches_incident(
    state: &ClusterState,
    matchers: &LabelMatchers,
    incident: &Incident,
) -> bool {
    matchers.0.is_empty()
        || labels_by_host(state, incident)
            .iter()
            .any(|labels| matchers.matches(labels))
}

fn owning_team<'s>(state: &'s ClusterState, key: &'s IncidentKey) -> Option<&'s str> {
    let fleet = key.fleet.as_ref()?;
    let team = match &key.subject {
        // A regression has the cause of the team's failing endpoints, so the team must be able to respond to it too.
        IncidentSubject::Rollout(id) if crate::AlarmKind::RolloutRegressed.is_kind_of(key) => {
            let changes = state.changes_in(state.rollout(fleet, *id)?);
            let mut teams = changes.map(|change| change.owner().team());
            let first = teams.next()??;
            return teams.all(|team| team == Some(first)).then_some(first);
        }
        IncidentSubject::Team(name) | IncidentSubject::TeamChange { team: name, .. } => Some(name),
        IncidentSubject::Endpoint { path, .. } => state.team_of_path(fleet, path),
        IncidentSubject::Backend { host, .. } => state.team_of_host(fleet, host),
        IncidentSubject::Objective(name) => {
            let (_, objective) = state.objectives(fleet).find(|(own, _)| *own == name)?;
            state.team_of_objective(fleet, objective)
        }
        _ => None,
    };
    team.map(String::as_str)
}

/// Labels are fixed when an incident opens, because they are an alert's identity.
pub(crate) fn labels_at_opening(
    state: &ClusterState,
    key: &IncidentKey,
    cause: Option<&IncidentCause>,
) -> IncidentLabels {
    let mut labels = IncidentLabels::new();
    // An objective's own `team` label replaces this one.
    if let Some(team) = owning_team(state, key) {
        labels.insert("team".into(), team.into());
    }
    for (name, objective) in key.fleet.iter().flat_map(|fleet| state.objectives(fleet)) {
        let applies = match &key.subject {
            IncidentSubject::Objective(own) => own == name,
            IncidentSubject::Endpoint { method, path } => objective.covers(method, path),
            _ => false,
        };
        // Of several objectives, one that names endpoints is the more specific.
        if applies && !(objective.endpoints.is_empty() && labels.contains_key("objective")) {
            labels.extend(objective.labels.clone());
            labels.insert("objective".into(), name.clone());
        }
    }
    let mut set =
        |name: &str, value: &str| labels.insert(name.into(), crate::truncate_for_storage(value));
    if let Some(fleet) = &key.fleet {
        set("fleet", fleet.as_str());
    }
    if let Some(cause) = cause {
        set("cause", &cause.name);
        match cause.kind {
            CauseKind::Host => set("host", &cause.name),
            CauseKind::Network => set("host", &cause.hosts.join(", ")),
            CauseKind::Node => set("node", &cause.name),
            _ => None,
        };
    }
    match &key.subject {
        IncidentSubject::Endpoint { .. } => set("endpoint", &subject_name(state, key)),
        IncidentSubject::Node(_) => set("node", &subject_name(state, key)),
        IncidentSubject::Manager(name) => set("manager", name),
        IncidentSubject::Backend { host, .. } if cause.is_none() => set("host", host_name(host)),
        _ => None,
    };
    labels
}
