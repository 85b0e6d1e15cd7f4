//! Renders the titles of incidents.

use krakend_domain::{
    ClusterState, Incident, IncidentKey, IncidentSeverity, IncidentStatus, IncidentSubject,
    IncidentValue, plural,
};

use crate::AlarmKind;

/// The share from 0 to 100, rounded to one decimal.
pub fn percent(value: IncidentValue) -> Option<f64> {
    Some((1_000.0 * value.count as f64 / value.total?.max(1) as f64).round() / 10.0)
}

pub fn subject_name(state: &ClusterState, key: &IncidentKey) -> String {
    match &key.subject {
        IncidentSubject::Group => "the group".into(),
        IncidentSubject::Fleet => key.fleet.iter().map(ToString::to_string).collect(),
        IncidentSubject::Manager(name)
        | IncidentSubject::Destination(name)
        | IncidentSubject::ApiKey(name)
        | IncidentSubject::Team(name)
        | IncidentSubject::TeamChange { team: name, .. }
        | IncidentSubject::Objective(name) => name.clone(),
        IncidentSubject::Node(id) => {
            let name = state.node_name(*id);
            name.map_or_else(|| id.to_prefixed_string(), Into::into)
        }
        IncidentSubject::Endpoint { method, path } => format!("{method} {path}"),
        IncidentSubject::Backend { host, url_pattern } => format!("{host}{url_pattern}"),
        IncidentSubject::Rollout(id) => {
            let rollout = key
                .fleet
                .as_ref()
                .and_then(|fleet| state.rollout(fleet, *id));
            rollout.map_or_else(|| format!("rollout {id}"), |rollout| rollout.subject())
        }
    }
}

/// Fills in the kind's template, and capitalises it. `{a|b}` is `a` while the incident is active,
/// `{count NOUN}` and `{nodes are}` count the value, and `{on}` names a manager or a node.
pub fn incident_title(
    state: &ClusterState,
    incident: &Incident,
    value: Option<IncidentValue>,
) -> String {
    capitalise(&render(state, incident, value))
}

pub(crate) fn capitalise(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().into_iter().flat_map(char::to_uppercase);
    first.chain(letters).collect()
}

pub(crate) fn render(
    state: &ClusterState,
    incident: &Incident,
    value: Option<IncidentValue>,
) -> String {
    let is_critical = incident.severity == IncidentSeverity::Critical;
    let unknown = format!("{}{{on}}", incident.key.kind.replace('-', " "));
    let template = match AlarmKind::of(&incident.key) {
        Some(AlarmKind::NodesUnreachable) if is_critical => {
            "{nodes are} unreachable, and no other {is|was} in traffic"
        }
        Some(AlarmKind::GatewayCertificateExpiring) if is_critical => {
            "a TLS certificate of fleet {subject} {has|had} expired or {is|was} not yet valid"
        }
        Some(kind) => kind.title_template(),
        None => &unknown,
    };
    let value = value.unwrap_or(IncidentValue::count(0));
    let subject = subject_name(state, &incident.key);
    let mut title = String::new();
    for (index, part) in template.split(['{', '}']).enumerate() {
        if index % 2 == 0 {
            title.push_str(part);
        } else {
            title.push_str(&fill(part, incident, &subject, value));
        }
    }
    title
}

fn fill(placeholder: &str, incident: &Incident, subject: &str, value: IncidentValue) -> String {
    let is_active = incident.status == IncidentStatus::Active;
    if let Some((present, past)) = placeholder.split_once('|') {
        return if is_active { present } else { past }.into();
    }
    if let Some(noun) = placeholder.strip_prefix("count ") {
        return plural(value.count, noun);
    }
    match (placeholder, &incident.key.subject) {
        ("share", _) => match percent(value).filter(|_| Some(value.count) != value.total) {
            Some(percent) if is_active => format!("{percent} % of"),
            Some(percent) => format!("up to {percent} % of"),
            None => "all".into(),
        },
        ("nodes are", _) => {
            let verb = if value.count == 1 {
                "is|was"
            } else {
                "are|were"
            };
            format!(
                "{} {}",
                plural(value.count, "node"),
                fill(verb, incident, subject, value)
            )
        }
        ("on", IncidentSubject::Manager(_) | IncidentSubject::Node(_)) => format!(" on {subject}"),
        ("on", _) => String::new(),
        _ => subject.into(),
    }
}
