//! Describes the state as an installation's file would.

use std::collections::BTreeSet;

use axum::http::StatusCode;
use krakend_api as api;
use krakend_domain::ClusterState;
use serde_json::{Value, json};

use super::file_kinds::{FileKind, place};
use crate::http::{kind::ResourceId, problem::ApiError};

/// The installation with its secrets.
pub fn describe(state: &ClusterState) -> Result<api::Installation, ApiError> {
    let mut document = json!({});
    for resource in state.resources() {
        if let Some(kind) = FileKind::of_resource(&resource)
            && let Some(entry) = (kind.stored)(state, &ResourceId::of(&resource))
        {
            let keys = place(&resource).into_iter();
            *keys.fold(&mut document, |value, key| &mut value[key]) = entry;
        }
    }
    // The parser's message may quote a secret.
    serde_json::from_value(document).map_err(|_| {
        let detail = "a stored resource does not fit the installation's file";
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "unexpected", detail)
    })
}

/// The installation as a document in which each secret is a reference to a variable.
pub fn without_secrets(mut installation: api::Installation) -> Value {
    let mut variables = BTreeSet::new();
    for field in installation.secrets_mut() {
        let words = field.path.join("_").to_ascii_uppercase();
        let mut variable = words.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        // `on-call` and `on_call` must not share a secret.
        while !variables.insert(variable.clone()) {
            variable.push('_');
        }
        *field.value = format!("${{env:{variable}}}");
    }
    to_document(&installation)
}

/// Converts an installation to a document without the fields that have their default.
pub fn to_document(installation: &api::Installation) -> Value {
    let mut document = serde_json::to_value(installation).unwrap_or_default();
    remove_defaults(&mut document);
    for section in ["destinations", "sign_in_providers", "sign_in_rules"] {
        remove_if_empty(&mut document, section);
    }
    let fleets = document["fleets"].as_object_mut().into_iter().flatten();
    for (_, fleet) in fleets {
        let objectives = fleet["objectives"].as_object_mut().into_iter().flatten();
        objectives.for_each(|(_, objective)| remove_if_empty(objective, "labels"));
        let teams = fleet["teams"].as_object_mut().into_iter().flatten();
        teams.for_each(|(_, team)| remove_if_empty(team, "required"));
        remove_if_empty(fleet, "teams");
        remove_if_empty(fleet, "checks");
        remove_if_empty(fleet, "objectives");
    }
    document
}

fn remove_defaults(value: &mut Value) {
    let Value::Object(map) = value else { return };
    map.retain(|key, value| match value {
        Value::Null => false,
        Value::Array(items) => !items.is_empty() || key == "scopes",
        Value::Bool(false) => !matches!(key.as_str(), "recommended" | "allow_trials"),
        _ => true,
    });
    // The options that a team's grant fixes have no defaults.
    let is_grant = map.contains_key("prefixes") && map.contains_key("required");
    if !is_grant {
        map.values_mut().for_each(remove_defaults);
    }
}

fn remove_if_empty(parent: &mut Value, key: &str) {
    if let Value::Object(map) = parent {
        map.retain(|name, value| {
            name != key || value.as_object().is_none_or(|entries| !entries.is_empty())
        });
    }
}
