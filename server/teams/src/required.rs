//! Checks that an endpoint has the protections that its team's grant and the platform's routes require.

use std::collections::BTreeMap;

use krakend_document::matcher::RouteTransfers;
use krakend_document::{
    ConfigLevel, EndpointKey, NamespaceEffect, NamespaceSpec, backends, endpoint_key,
    is_same_value, namespace, namespaces_of,
};
use krakend_domain::Team;
use serde_json::Value;

use crate::free_options::may_set;

/// Returns a message for each requirement that the endpoint does not meet.
pub(crate) fn missing_requirements(team: &Team, endpoint: &Value) -> Vec<String> {
    if is_exempt(team, endpoint) {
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

pub(crate) fn is_exempt(team: &Team, endpoint: &Value) -> bool {
    let (path, method) = endpoint_key(endpoint);
    team.exempt.iter().any(|open| open.matches(&method, &path))
}

/// Finds the team's open endpoints that take requests from a route of the platform which checks
/// access, as `/orders/{id}` does from `/{tenant}/admin`. Maps each to that route.
pub fn bypassed_routes(
    team: &Team,
    own: &[Value],
    platform: &[Value],
) -> BTreeMap<EndpointKey, EndpointKey> {
    let checks_access = |endpoint: &Value| {
        let namespaces = namespaces_of(endpoint);
        let mut names = namespaces.keys();
        names.any(|name| NamespaceEffect::of(name) == NamespaceEffect::Access)
    };
    let keyed = |endpoint| (endpoint_key(endpoint), endpoint);
    let before = BTreeMap::from_iter(platform.iter().map(keyed));
    let after = BTreeMap::from_iter(platform.iter().chain(own).map(keyed));
    let mut bypassed = BTreeMap::new();
    for transfer in RouteTransfers::between(&before, &after).all {
        let taker = after[transfer.to];
        if checks_access(before[transfer.from]) && !checks_access(taker) && !is_exempt(team, taker)
        {
            bypassed.insert(transfer.to.clone(), transfer.from.clone());
        }
    }
    bypassed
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
    let fixed = fixed.as_object()?;
    let is_changed = |(option, value): &(&String, &Value)| !is_same_value(&options[option], value);
    if let Some((option, value)) = fixed.iter().find(is_changed) {
        return Some(format!("{option:?}: {value} in {name:?}"));
    }
    let mut written = options.as_object()?.keys();
    let reserved = written.find(|option| !may_set(name, fixed, option))?;
    Some(format!(
        "no {reserved:?} in {name:?}: it could weaken the fixed options, so only the grant can set it"
    ))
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
