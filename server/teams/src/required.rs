//! Checks that an endpoint has the protections that its team's grant requires.

use krakend_document::{
    ConfigLevel, NamespaceEffect, NamespaceSpec, backends, endpoint_key, is_same_value, namespace,
    namespaces_of,
};
use krakend_domain::Team;
use serde_json::Value;

/// Returns a message for each requirement that the endpoint does not meet.
pub(crate) fn missing_requirements(team: &Team, endpoint: &Value) -> Vec<String> {
    let (path, method) = endpoint_key(endpoint);
    if team.exempt.iter().any(|open| open.matches(&method, &path)) {
        return Vec::new();
    }
    let mut missing = Vec::new();
    for (name, fixed) in &team.required {
        let fixed: Value = serde_json::from_str(fixed).unwrap_or_default();
        let spec = NamespaceSpec::find(name);
        if spec.is_some_and(|spec| spec.levels == [ConfigLevel::Backend]) {
            let unmet = backends(endpoint).find_map(|backend| unmet(backend, name, &fixed));
            missing.extend(unmet.map(|what| format!("each backend must have {what}")));
        } else {
            let unmet = unmet(endpoint, name, &fixed);
            missing.extend(unmet.map(|what| format!("the team's endpoints must have {what}")));
        }
    }
    missing.extend(widenings(team, endpoint));
    missing
}

/// Describes what `owner` lacks of a required namespace.
fn unmet(owner: &Value, name: &str, fixed: &Value) -> Option<String> {
    let inherits_options = NamespaceSpec::find(name).is_some_and(|spec| spec.inherits_options);
    let options = namespace(owner, name).filter(|options| match options {
        Value::Object(members) => inherits_options || !members.is_empty(),
        Value::Array(rules) => !rules.is_empty(),
        _ => false,
    });
    let Some(options) = options else {
        return Some(format!("{name:?}"));
    };
    let has_rule = |rule: &Value| {
        let mut own = options.as_array().into_iter().flatten();
        own.any(|own| is_same_value(own, rule))
    };
    if let Some(rule) = fixed
        .as_array()
        .into_iter()
        .flatten()
        .find(|rule| !has_rule(rule))
    {
        return Some(format!("the rule {rule} in {name:?}"));
    }
    let mut fixed_options = fixed.as_object().into_iter().flatten();
    let (option, value) =
        fixed_options.find(|(option, value)| !is_same_value(&options[option], value))?;
    Some(format!("{option:?}: {value} in {name:?}"))
}

/// The options with which requests would get past a required check of access.
fn widenings(team: &Team, endpoint: &Value) -> Vec<String> {
    let mut required = team.required.keys();
    if !required.any(|name| NamespaceEffect::of(name) == NamespaceEffect::Access) {
        return Vec::new();
    }
    let mut found = Vec::new();
    for (name, options) in namespaces_of(endpoint) {
        let fixed = team.required.get(name);
        let fixed: Value = fixed
            .and_then(|fixed| serde_json::from_str(fixed).ok())
            .unwrap_or_default();
        let widening = NamespaceSpec::find(name).map_or(&[][..], |spec| spec.widening_options);
        for option in widening {
            if options.get(option).is_some() && fixed.get(option).is_none() {
                found.push(format!(
                    "{option:?} in {name:?} would admit requests that a required check refuses"
                ));
            }
        }
    }
    found
}
