//! API types for incidents.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Nothing is wrong, but an operator's decision is awaited.
    Info,
    Warning,
    /// Clients are affected, or the group accepts no changes.
    Critical,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum IncidentStatus {
    Active,
    /// The problem is gone, but the incident stays open for a while in case it returns.
    Recovering,
    Ended,
}

/// A problem that needs an operator, from its start to its end. At most one with the same kind, fleet and subject is open.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Incident {
    /// Null for a problem that is not stored: not yet, without a leader, or because only the responding
    /// manager sees it.
    pub id: Option<u64>,
    /// Stable, kebab-case. Later releases add kinds.
    pub kind: String,
    /// Null for an incident of the managers or of the whole group.
    pub fleet: Option<String>,
    pub subject: IncidentSubject,
    /// The part of the product that shows the problem: `traffic`, `nodes`, `configuration`, `drift`, `managers`, `license` or
    /// `notifications`. Later releases add areas.
    pub area: String,
    /// The highest severity so far.
    pub severity: Severity,
    pub status: IncidentStatus,
    /// One short line for people.
    pub title: String,
    /// Details for people. Programs use the other fields.
    pub description: String,
    /// When the problem began. For traffic, this is the start of its first failing minute.
    pub started_at: String,
    pub ended_at: Option<String>,
    /// The value of an active incident, if its kind has one.
    pub current: Option<IncidentValue>,
    pub worst: Option<IncidentValue>,
    /// The version with which the problem began.
    pub version: Option<u64>,
    pub acknowledged_by: Option<String>,
    pub acknowledged_at: Option<String>,
    pub silenced_by: Option<String>,
    pub silenced_until: Option<String>,
    /// The actions that may end an active incident, the most likely first.
    pub remedies: Vec<IncidentRemedy>,
    /// Null unless the incident is about requests that nodes sample.
    pub request_filter: Option<IncidentRequestFilter>,
    /// The id of the silence whose labels cover the incident. Null if none does, or if the incident has a silence of its own.
    #[serde(default)]
    pub silence: Option<u64>,
    /// The cause that was found when the incident opened. Null if it is unknown.
    #[serde(default)]
    pub cause: Option<IncidentCause>,
    /// Destinations and silences match these: `kind`, `fleet`, `endpoint`, `host`, `node`, `manager`, `cause`, `objective`, and the
    /// objective's own.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Null for an incident that is not stored, or has no cause.
    #[serde(default)]
    pub group: Option<IncidentGroup>,
    /// The address of its kind's runbook, relative to any manager, such as `/docs/runbook/endpoint-failing`.
    #[serde(default)]
    pub runbook_url: Option<String>,
}

/// The origin of an incident. It holds no personal data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IncidentCause {
    /// `host`, `network`, `node`, `version`, `gateway`, `certificate` or `revocation`. Later releases add kinds.
    pub kind: String,
    /// The value of the label `cause`, such as `orders:8000` or `v7`.
    pub name: String,
    /// One short line for people.
    pub summary: String,
    /// The failing replicas of one backend, if the kind is `host`.
    pub hosts: Vec<String>,
}

/// The incidents with one cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IncidentGroup {
    /// The id of its first incident.
    pub id: u64,
    /// The cause and its effect, for people.
    pub title: String,
    /// The number of its incidents.
    pub size: u32,
    /// The id of the incident that stands for the group in a list.
    pub lead: u64,
}

impl Incident {
    /// Selects one incident of each group, in their order: its lead if that is among them.
    pub fn one_of_each_group<'a>(incidents: &[&'a Self]) -> Vec<&'a Self> {
        let mut selected: Vec<&Self> = Vec::new();
        for incident in incidents {
            match selected
                .iter_mut()
                .find(|other| other.is_grouped_with(incident))
            {
                Some(other)
                    if incident
                        .group
                        .as_ref()
                        .is_some_and(|group| Some(group.lead) == incident.id) =>
                {
                    *other = incident
                }
                Some(_) => {}
                None => selected.push(incident),
            }
        }
        selected
    }

    /// A problem that is not stored yet will join the open group with its cause.
    fn is_grouped_with(&self, other: &Self) -> bool {
        if let (Some(own), Some(other)) = (&self.group, &other.group) {
            return own.id == other.id;
        }
        let causes = self.cause.as_ref().zip(other.cause.as_ref());
        self.fleet == other.fleet
            && self.ended_at.is_none()
            && other.ended_at.is_none()
            && causes.is_some_and(|(own, other)| own.name == other.name)
    }

    /// The labels with which a silence covers all incidents with this one's cause.
    pub fn cause_labels(&self) -> Option<BTreeMap<String, String>> {
        let mut labels = self.labels.clone();
        labels.retain(|name, _| name == "cause" || name == "fleet");
        labels.contains_key("cause").then_some(labels)
    }

    /// The title of the incident's group, or else its own.
    pub fn headline(&self) -> &str {
        self.group
            .as_ref()
            .map_or(&self.title, |group| &group.title)
    }
}

/// The parameters with which `GET /v1/failures` and `GET /v1/requests` find an incident's requests in its fleet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IncidentRequestFilter {
    pub endpoint: Option<String>,
    pub host: Option<String>,
    pub node: Option<String>,
    pub from: String,
    pub to: Option<String>,
}

impl IncidentRequestFilter {
    /// The name and the value of each parameter.
    pub fn parameters(&self) -> [(&'static str, Option<&str>); 5] {
        [
            ("endpoint", self.endpoint.as_deref()),
            ("host", self.host.as_deref()),
            ("node", self.node.as_deref()),
            ("from", Some(&self.from)),
            ("to", self.to.as_deref()),
        ]
    }
}

/// The thing that an incident is about. Only the fields of its kind are set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IncidentSubject {
    /// `group`, `fleet`, `manager`, `node`, `endpoint`, `backend`, `objective`, `api-key`, `rollout` or `destination`. Later releases add kinds.
    pub kind: String,
    /// A name for people, such as `GET /users/{id}`.
    pub name: String,
    pub node_id: Option<String>,
    pub method: Option<String>,
    /// An endpoint's path, or a backend's URL pattern.
    pub path: Option<String>,
    /// A backend's host.
    pub host: Option<String>,
    pub rollout: Option<u64>,
}

/// The number of affected requests, calls or nodes, or the number of restarts.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IncidentValue {
    pub count: u64,
    /// Set if `count` is a share of a total.
    pub total: Option<u64>,
    /// The share from 0 to 100, rounded to one decimal.
    pub percent: Option<f64>,
}

/// An action on an incident's subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IncidentRemedy {
    /// `roll-back`, `drain`, `restart`, `review`, or a rollout's `approve`, `resume`, `abort` or `retry`. Later releases add actions.
    pub action: String,
    /// The text for a button.
    pub label: String,
    /// The version to roll back to.
    pub version: Option<u64>,
    /// The change to review.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub change: Option<String>,
    /// The same action on the command line.
    pub command: String,
}

/// Response of `GET /v1/incidents`, newest first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct IncidentList {
    pub incidents: Vec<Incident>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// Body of `PUT /v1/incidents/{incident}/silence`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SilenceRequest {
    /// At most a year.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 31_622_400))]
    pub duration_s: u64,
}
