//! The impact of a change on each endpoint, for the rollout judge. Where the documents cannot show that something is the same, it
//! counts as changed.

use std::collections::{BTreeMap, BTreeSet};

use krakend_bundle::{MANIFEST_KEY, has_reference};
use krakend_document::matcher::{RouteTransfer, RouteTransfers, TransferKind};
use krakend_document::{NamespaceEffect, backends, is_same_value, namespace, namespaces_of};
use krakend_domain::{ChangeImpact, EndpointImpact, RolloutChange};
use krakend_gateway::NO_ROUTE;
use serde_json::{Value, json};

use super::backend_pairs::replacements;
use super::hosts::{KnownHostSets, host_sets};
use super::normalized::{NormalizedDocument, remove_keys};

/// Keys that cannot make a backend reject a request.
const TIMING: [&str; 3] = ["timeout", "cache_ttl", "concurrent_calls"];
/// JSON pointers to the settings that decide whether a request that matches no endpoint is still served.
const ROUTING_SETTINGS: [&str; 12] = [
    "/debug_endpoint",
    "/echo_endpoint",
    "/plugin",
    "/extra_config/plugin~1http-server",
    "/extra_config/server~1static-filesystem",
    "/extra_config/server~1virtualhost",
    "/extra_config/router/disable_health",
    "/extra_config/router/health_path",
    "/extra_config/router/disable_path_decoding",
    "/extra_config/router/disable_redirect_fixed_path",
    "/extra_config/router/disable_redirect_trailing_slash",
    "/extra_config/router/remove_extra_slash",
];
/// JSON pointers to the settings that reject a client before its request is routed.
const LISTENER_SETTINGS: [&str; 5] = [
    "/tls",
    "/max_header_bytes",
    "/use_h2c",
    "/port",
    "/listen_ip",
];

static NULL: Value = Value::Null;

pub fn impact(old: Value, new: Value, change: RolloutChange) -> ChangeImpact {
    let has_other_variables = old[MANIFEST_KEY]["variables"] != new[MANIFEST_KEY]["variables"];
    let (old, new) = (NormalizedDocument::new(old), NormalizedDocument::new(new));
    // A restart reloads secrets, files and the binary, so its effect is unknown.
    let is_unknown = change != RolloutChange::Version || old.is_preview || new.is_preview;
    let differs = |old: &Value, new: &Value| !is_same_value(old, new) || depends_on_node(new);
    let access_differs = |old, new| differs(&access_checks(old), &access_checks(new));
    let limits_differ = |old, new| {
        let (old, new) = (limits(old), limits(new));
        // Another engine may lack a limit. Switching engines also refills all quotas, which hides the loss of limits with a long
        // period.
        let may_be_lost = matches!(change, RolloutChange::Gateway(_))
            && new.iter().any(|it| it.get("every").is_none());
        let (old, new) = (Value::from(old), Value::from(new));
        !is_same_value(&old, &new) || may_be_lost || (has_other_variables && depends_on_node(&new))
    };
    let root_impact = EndpointImpact {
        is_changed: is_unknown || differs(&old.root, &new.root),
        access_changed: is_unknown || access_differs(&old.root, &new.root),
        limit_changed: limits_differ(&old.root, &new.root),
        backends_changed: !is_same_value(&old.root["host"], &new.root["host"]),
        forwarding_changed: !is_same_value(
            &without_keys(&old.root, &TIMING),
            &without_keys(&new.root, &TIMING),
        ),
        ..EndpointImpact::default()
    };
    let known_hosts = KnownHostSets::of(&old);
    let between = |before, after| {
        let [old_patterns, new_patterns] = [before, after].map(url_patterns);
        let former = old_patterns.iter().filter(|it| !new_patterns.contains(it));
        let added = new_patterns.iter().filter(|it| !old_patterns.contains(it));
        EndpointImpact {
            is_changed: root_impact.is_changed || differs(before, after),
            is_added: before.is_null(),
            is_removed: after.is_null(),
            access_changed: root_impact.access_changed || access_differs(before, after),
            limit_changed: root_impact.limit_changed || limits_differ(before, after),
            backends_changed: root_impact.backends_changed
                || !is_same_value(&before["backend"], &after["backend"]),
            forwarding_changed: root_impact.forwarding_changed
                || differs(
                    &without_keys(before, &TIMING),
                    &without_keys(after, &TIMING),
                ),
            has_cache: backends(after)
                .any(|backend| namespace(backend, "qos/http-cache").is_some()),
            mirrors_backend_status: mirrors_backend_status(after),
            former_backends: former.cloned().collect(),
            added_backends: added.cloned().collect(),
            added_hosts: known_hosts
                .added(&host_sets(before, &old.root), &host_sets(after, &new.root)),
            replaced_backends: replacements(before, after),
            backends: [old_patterns, new_patterns].concat(),
            ..EndpointImpact::default()
        }
    };
    let mut impacts = BTreeMap::new();
    for key in old.endpoints.keys().chain(new.endpoints.keys()) {
        let [before, after] = [&old, &new].map(|it| it.endpoints.get(key).unwrap_or(&NULL));
        impacts.insert(key.clone(), between(before, after));
    }
    let transfers = RouteTransfers::between(&old.endpoints, &new.endpoints);
    let renames = transfers.renames();
    for (&from, &to) in &renames {
        let alias = EndpointImpact {
            alias_path: Some(to.0.clone()),
            ..EndpointImpact::default()
        };
        let change = between(&old.endpoints[from], &new.endpoints[to]);
        impacts.extend([(to.clone(), change), (from.clone(), alias)]);
    }
    for RouteTransfer { from, to, .. } in transfers.of_kind(TransferKind::TakenOver) {
        let change = between(&old.endpoints[from], &new.endpoints[to]);
        let wider = renames.get(from).copied().unwrap_or(from);
        let added = impacts.entry(to.clone()).or_default();
        added.alias_path.get_or_insert_with(|| wider.0.clone());
        mark_rerouted(impacts.entry(wider.clone()).or_default(), &change);
    }
    let renamed = BTreeSet::from_iter(renames.values());
    for RouteTransfer { from, to, .. } in transfers.of_kind(TransferKind::FallenThrough) {
        let change = between(&old.endpoints[from], &new.endpoints[to]);
        let removed = impacts.entry(from.clone()).or_default();
        if removed.alias_path.is_none() {
            removed.alias_path = Some(to.0.clone());
            removed.is_replaced = !old.endpoints.contains_key(to) && !renamed.contains(&to);
        }
        let wider = impacts.entry(to.clone()).or_default();
        mark_rerouted(wider, &change);
        wider.is_added = false;
        wider.former_backends.extend(change.former_backends);
        wider.added_backends.extend(change.added_backends);
    }
    let unrouted = unrouted_impact(&old.root, &new.root, has_other_variables);
    impacts.insert((NO_ROUTE.into(), String::new()), unrouted);
    ChangeImpact(impacts)
}

/// Records that an endpoint's statistics include requests which another endpoint serves before or after the `change`.
fn mark_rerouted(impact: &mut EndpointImpact, change: &EndpointImpact) {
    impact.is_changed = true;
    impact.is_shadowed = true;
    impact.access_changed |= change.access_changed;
    impact.limit_changed |= change.limit_changed;
}

/// Scanners cause 404s and failed handshakes at any time, so these count only where a setting that could cause them has changed.
fn unrouted_impact(old: &Value, new: &Value, has_other_variables: bool) -> EndpointImpact {
    let differs = |pointer: &&str| {
        let [old, new] = [old, new].map(|it| it.pointer(pointer).unwrap_or(&NULL));
        !is_same_value(old, new) || (has_other_variables && depends_on_node(new))
    };
    EndpointImpact {
        is_changed: ROUTING_SETTINGS.iter().any(differs),
        listener_changed: LISTENER_SETTINGS.iter().any(differs),
        ..EndpointImpact::default()
    }
}

/// Whether the endpoint responds with its backend's status. Others turn a 4xx into 500, a partial 200 or static data.
pub(super) fn mirrors_backend_status(endpoint: &Value) -> bool {
    let Some([backend]) = endpoint["backend"].as_array().map(Vec::as_slice) else {
        return false;
    };
    let options = namespace(backend, "backend/http").unwrap_or(&NULL);
    let returns_status =
        options["return_error_code"] == true && options["return_error_details"].is_null();
    (endpoint["output_encoding"] == "no-op" || returns_status)
        && namespace(endpoint, "proxy").is_none_or(|proxy| proxy["static"].is_null())
}

fn url_patterns(endpoint: &Value) -> Vec<String> {
    let patterns = backends(endpoint).filter_map(|it| it["url_pattern"].as_str());
    patterns.map(str::to_owned).collect()
}

/// The namespaces of an endpoint (or the root) and of its backends, with their options.
fn sections(level: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let levels = std::iter::once(level).chain(backends(level));
    levels.flat_map(namespaces_of)
}

fn limits(level: &Value) -> Vec<Value> {
    let limits =
        sections(level).filter(|(name, _)| NamespaceEffect::of(name) == NamespaceEffect::RateLimit);
    limits.map(|(_, options)| options.clone()).collect()
}

/// The settings with which the gateway itself can respond with 401 or 403. If such responses stop after any other change, such as a
/// newly forwarded header, that change has fixed a backend call.
fn access_checks(level: &Value) -> Value {
    let checks = sections(level)
        .filter(|(name, _)| NamespaceEffect::of(name).checks_requests() || *name == "router");
    let mut checks: Vec<_> = checks.collect();
    checks.sort_by_key(|it| it.0);
    let checks = checks
        .into_iter()
        .map(|(name, options)| json!([name, options]));
    checks.chain([level["plugin"].clone()]).collect()
}

/// Whether `value` refers to a variable, secret or file, which a node rereads with each version.
fn depends_on_node(value: &Value) -> bool {
    match value {
        Value::String(text) => has_reference(text) || text.contains("{{"),
        Value::Array(items) => items.iter().any(depends_on_node),
        Value::Object(members) => members.values().any(depends_on_node),
        _ => false,
    }
}

fn without_keys(level: &Value, prefixes: &[&str]) -> Value {
    let mut level = level.clone();
    remove_keys(&mut level, prefixes);
    level
}

#[cfg(test)]
mod tests;
