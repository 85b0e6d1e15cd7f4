//! Validates the labels of objectives, and those that destinations and silences match.

use std::collections::{BTreeMap, BTreeSet};

use krakend_alerting::{AlarmKind, BUILT_IN_LABELS, host_name};
use krakend_domain::{ClusterState, EndpointPattern, IncidentLabels, LabelMatchers};

const MAX_LABELS: usize = 20;
const MAX_NAME_BYTES: usize = 63;
const MAX_VALUE_CHARS: usize = 300;
/// Only an Alertmanager gets these, so no incident would ever match.
const ALERTMANAGER_LABELS: [&str; 4] = ["alertname", "incident_uid", "severity", "source"];

#[derive(Debug, thiserror::Error)]
pub enum InvalidLabelError {
    #[error("there are more than {MAX_LABELS} labels")]
    TooMany,
    #[error(
        "the label {0:?} needs a name of up to {MAX_NAME_BYTES} letters, digits or underscores that begins with a letter"
    )]
    Name(String),
    #[error("the label `{0}` needs a value of 1 to {MAX_VALUE_CHARS} characters on one line")]
    Value(String),
    #[error("incidents get the label `{0}` by themselves: choose another name")]
    BuiltIn(String),
    #[error(
        "incidents have no label `{0}`: use kind, fleet, endpoint, host, node, manager, cause, team, objective, or an objective's own"
    )]
    NeverSet(String),
    #[error(
        "the label `endpoint` has a method and a path, such as `GET /orders` or `GET /orders/*`"
    )]
    Endpoint,
    #[error("there is no kind of incident {0:?}: `incidents show` names an incident's kind")]
    Kind(String),
}

fn validate(labels: BTreeMap<String, String>) -> Result<IncidentLabels, InvalidLabelError> {
    if labels.len() > MAX_LABELS {
        return Err(InvalidLabelError::TooMany);
    }
    let validated = labels.into_iter().map(|(name, value)| {
        let is_name = name.len() <= MAX_NAME_BYTES
            && name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if !is_name {
            return Err(InvalidLabelError::Name(
                name.chars().take(MAX_NAME_BYTES).collect(),
            ));
        }
        let value = value.trim();
        if !(1..=MAX_VALUE_CHARS).contains(&value.chars().count())
            || value.contains(char::is_control)
        {
            return Err(InvalidLabelError::Value(name));
        }
        Ok((name, value.to_owned()))
    });
    validated.collect()
}

pub fn parse_labels(labels: BTreeMap<String, String>) -> Result<IncidentLabels, InvalidLabelError> {
    match labels
        .keys()
        .find(|name| BUILT_IN_LABELS.contains(&name.as_str()))
    {
        Some(name) => Err(InvalidLabelError::BuiltIn(name.clone())),
        None => validate(labels),
    }
}

/// Accepts a host with its scheme, and an endpoint in the spellings that an objective's may have.
pub fn parse_matchers(
    labels: BTreeMap<String, String>,
) -> Result<LabelMatchers, InvalidLabelError> {
    let mut labels = validate(labels)?;
    for (name, value) in &mut labels {
        match name.as_str() {
            "host" => *value = host_name(value).to_owned(),
            "endpoint" if value != "*" => match value.parse() {
                Ok(EndpointPattern {
                    method: Some(method),
                    path,
                }) => *value = format!("{method} {path}"),
                _ => return Err(InvalidLabelError::Endpoint),
            },
            "kind" if !value.ends_with('*') && AlarmKind::from_name(value).is_none() => {
                return Err(InvalidLabelError::Kind(value.clone()));
            }
            name if ALERTMANAGER_LABELS.contains(&name)
                || (!BUILT_IN_LABELS.contains(&name)
                    && BUILT_IN_LABELS.contains(&name.to_lowercase().as_str())) =>
            {
                return Err(InvalidLabelError::NeverSet(name.into()));
            }
            _ => {}
        }
    }
    Ok(LabelMatchers(labels))
}

/// Rejects a label that neither the product nor an objective sets, which is a typing error.
pub fn ensure_known(
    state: &ClusterState,
    matchers: &LabelMatchers,
) -> Result<(), InvalidLabelError> {
    let of_objectives = state
        .fleets()
        .flat_map(|fleet| state.objectives(&fleet.name))
        .map(|(_, objective)| &objective.labels);
    let of_incidents = state
        .open_incidents()
        .filter_map(|incident| state.incident_details(incident.id))
        .map(|details| &details.labels);
    let mut known = BTreeSet::from(BUILT_IN_LABELS);
    known.insert("team");
    for labels in of_objectives.chain(of_incidents) {
        known.extend(labels.keys().map(String::as_str));
    }
    match matchers
        .0
        .keys()
        .find(|name| !known.contains(name.as_str()))
    {
        Some(name) => Err(InvalidLabelError::NeverSet(name.clone())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(name: &str, value: &str) -> BTreeMap<String, String> {
        [(name.to_owned(), value.to_owned())].into()
    }

    #[test]
    fn matchers_are_stored_as_incidents_spell_their_labels() {
        for (name, typed, stored) in [
            ("host", " http://orders:8000/ ", "orders:8000"),
            ("endpoint", "post:/checkout", "POST /checkout"),
            ("team", "payments", "payments"),
        ] {
            assert_eq!(
                parse_matchers(labels(name, typed)).unwrap().0,
                labels(name, stored)
            );
        }
    }

    #[test]
    fn a_label_that_could_never_match_or_would_replace_ours_is_rejected() {
        for (name, value) in [
            ("severity", "critical"),
            ("endpoint", "/a"),
            ("kind", "endpoint-failng"),
            ("Host", "a"),
            ("team-name", "a"),
            ("team", ""),
            ("team", "a\nb"),
        ] {
            assert!(
                parse_matchers(labels(name, value)).is_err(),
                "{name}={value}"
            );
        }
        assert!(parse_labels(labels("fleet", "other")).is_err());
    }

    #[test]
    fn a_silence_s_mistyped_label_is_rejected() {
        let state = ClusterState::default();
        for (name, is_known) in [("host", true), ("team", true), ("hots", false)] {
            let matchers = LabelMatchers(labels(name, "a"));
            assert_eq!(ensure_known(&state, &matchers).is_ok(), is_known, "{name}");
        }
    }
}
