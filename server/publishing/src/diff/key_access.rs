//! Finds the API keys that narrower roles lock out, and the roles that open nothing.

use std::collections::BTreeSet;

use krakend_document::{for_each_namespace, member, namespace};
use krakend_domain::{CountedEndpoint, Day, UsageKind};
use serde_json::Value;

use super::FleetUsage;

const NAMESPACE: &str = "auth/api-keys";

/// An empty set accepts every key.
pub(super) type Roles<'a> = BTreeSet<&'a str>;

fn roles_of(options: &Value) -> Roles<'_> {
    let listed = member(options, "roles").and_then(Value::as_array);
    listed
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect()
}

/// The endpoint's old and new roles, if the new ones may refuse a key that the old ones accept.
pub(super) fn narrowed_roles<'a>(old: &'a Value, new: &'a Value) -> Option<[Roles<'a>; 2]> {
    let before = roles_of(namespace(old, NAMESPACE)?);
    let after = roles_of(namespace(new, NAMESPACE)?);
    let is_narrower = !after.is_empty() && (before.is_empty() || !before.is_subset(&after));
    is_narrower.then_some([before, after])
}

/// The valid keys that have lately called the endpoint, and that only the old roles accept.
pub(super) fn locked_out_keys(
    usage: FleetUsage<'_>,
    endpoint: CountedEndpoint,
    [before, after]: &[Roles<'_>; 2],
) -> Vec<String> {
    let FleetUsage {
        state, fleet, now, ..
    } = usage;
    let list = state.access_list(fleet);
    let range = Day::of(now).last(UsageKind::Callers.retention_days());
    let summaries = state.callers_of(fleet, &[endpoint], range).into_values();
    let mut callers = Vec::from_iter(summaries.flat_map(|summary| summary.keys));
    callers.retain(|(name, _)| {
        let mut keys = list.keys_named(name).map(|record| &record.entry);
        keys.any(|key| {
            let has_any =
                |roles: &Roles<'_>| key.roles().iter().any(|role| roles.contains(role.as_str()));
            key.is_active(now) && (before.is_empty() || has_any(before)) && !has_any(after)
        })
    });
    callers
        .into_iter()
        .map(|(name, _)| name.to_owned())
        .collect()
}

/// Questions the roles that no endpoint lists, unless the document goes by no roles at all.
pub fn unknown_role_warnings(document: &Value, roles: &[String]) -> Vec<String> {
    let mut known = BTreeSet::new();
    for_each_namespace(document, &mut |name, options| {
        if name == NAMESPACE {
            known.extend(roles_of(options).into_iter().map(str::to_owned));
        }
    });
    if known.is_empty() {
        return Vec::new();
    }
    let listed = crate::admission::list_names(known.iter().map(String::as_str).collect());
    roles
        .iter()
        .filter(|role| !known.contains(*role))
        .map(|role| format!("no endpoint accepts the role {role:?}; the endpoints know {listed}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn endpoint(roles: &[&str]) -> Value {
        json!({"endpoint": "/a", "extra_config": {NAMESPACE: {"roles": roles}}})
    }

    #[test]
    fn roles_narrow_when_one_goes_or_the_first_comes() {
        let narrows =
            |old: &[&str], new: &[&str]| narrowed_roles(&endpoint(old), &endpoint(new)).is_some();
        assert!(narrows(&["gold", "silver"], &["gold"]) && narrows(&[], &["gold"]));
        assert!(!narrows(&["gold"], &["gold", "silver"]) && !narrows(&["gold"], &[]));
    }

    #[test]
    fn a_mistyped_role_is_questioned() {
        let document = json!({"endpoints": [endpoint(&["gold"])]});
        let warnings = unknown_role_warnings(&document, &["gold".into(), "glod".into()]);
        assert_eq!(
            warnings,
            [r#"no endpoint accepts the role "glod"; the endpoints know gold"#]
        );
    }
}
