//! Finds the protections that one rendering of a template has and another lacks.

use std::collections::BTreeMap;

use krakend_routing::has_placeholder;
use serde_json::Value;

use crate::matcher::{
    EndpointPair, MatchMode, RouteTransfer, RouteTransfers, matches, pair_endpoints,
};
use crate::protection_loss::ProtectionLoss;
use crate::view::{endpoint_key, member, objects, route, text};
use crate::{NamespaceEffect, NamespaceSpec, RESTRICTING_OPTIONS, namespace, namespaces_of};

/// Describes each protection of `preview` that `rendering` lacks, such as `"auth/validator" of endpoint GET /admin`.
///
/// A `${…}` in one of the preview's paths matches any text. An endpoint that the rendering does not have needs no protection,
/// unless it seems to have moved to another path.
pub fn missing_protections(preview: &Value, rendering: &Value) -> Vec<String> {
    compare_levels(preview, rendering, compare)
}

/// Compares the services, each endpoint with its former self, and their backends.
fn compare_levels(
    preview: &Value,
    rendering: &Value,
    compare: fn(&str, &Value, &Value, &mut Vec<String>),
) -> Vec<String> {
    let mut found = Vec::new();
    compare("the service", preview, rendering, &mut found);
    let previewed = Vec::from_iter(objects(preview, "endpoints"));
    let rendered = Vec::from_iter(objects(rendering, "endpoints"));
    for EndpointPair { old, new } in pair_endpoints(&previewed, &rendered, MatchMode::Rendering) {
        let location = format!("endpoint {}", route(new));
        compare(&location, old, new, &mut found);
        for (number, old, new) in paired_backends(old, new) {
            let location = format!("backend {number} of {location}");
            compare(&location, old, new, &mut found);
        }
    }
    found
}

/// Describes each protection of `preview` that requests escape in `rendering`, because it has fewer rules there, or
/// because they reach another endpoint.
pub fn bypassed_protections(preview: &Value, rendering: &Value) -> Vec<String> {
    let previewed = Vec::from_iter(objects(preview, "endpoints"));
    let rendered = Vec::from_iter(objects(rendering, "endpoints"));
    let is_filled_in = |endpoint: &Value| has_placeholder(text(endpoint, "endpoint"));
    let mut old = BTreeMap::new();
    for &endpoint in previewed.iter().filter(|endpoint| !is_filled_in(endpoint)) {
        old.insert(endpoint_key(endpoint), endpoint);
    }
    // A path with a reference stands for the path that it became.
    for pair in pair_endpoints(&previewed, &rendered, MatchMode::Rendering) {
        if is_filled_in(pair.old) {
            old.entry(endpoint_key(pair.new)).or_insert(pair.old);
        }
    }
    let keys = rendered.iter().map(|endpoint| endpoint_key(endpoint));
    let new = BTreeMap::from_iter(keys.zip(rendered.iter().copied()));
    let mut bypassed = compare_levels(preview, rendering, compare_rules);
    for RouteTransfer { from, to, .. } in RouteTransfers::between(&old, &new).all {
        let old = old[from];
        let new = new[to];
        let location = format!("endpoint {} (in place of {})", route(new), route(old));
        compare(&location, old, new, &mut bypassed);
    }
    bypassed
}

fn compare_rules(location: &str, preview: &Value, rendering: &Value, fewer: &mut Vec<String>) {
    let count = |rules: &Value| match rules {
        Value::Array(items) => items.iter().filter(|item| is_set(item)).count(),
        single => usize::from(is_set(single)),
    };
    for (name, before) in namespaces_of(preview) {
        let Some(spec) = NamespaceSpec::find(name) else {
            continue;
        };
        let after = namespace(rendering, name).unwrap_or(&Value::Null);
        if spec.effect == NamespaceEffect::Rule && count(after) < count(before) {
            fewer.push(format!("a rule in {name:?} of {location}"));
        }
        for option in spec.rule_options {
            if count(&after[option]) < count(&before[option]) {
                fewer.push(format!("{option:?} in {name:?} of {location}"));
            }
        }
    }
}

/// Each backend of `rendering` with its number, after its counterpart in `preview`.
pub fn paired_backends<'v>(
    preview: &'v Value,
    rendering: &'v Value,
) -> Vec<(usize, &'v Value, &'v Value)> {
    let mut pairs = Vec::new();
    let (previewed, backends) = (objects(preview, "backend"), objects(rendering, "backend"));
    let is_same = |previewed: &Value, rendered: &Value| {
        matches(
            text(previewed, "url_pattern"),
            text(rendered, "url_pattern"),
        )
    };
    // Backends whose path differs on this node are paired in order.
    let mut moved = previewed
        .iter()
        .filter(|it| !backends.iter().any(|rendered| is_same(it, rendered)));
    for (index, rendered) in backends.iter().enumerate() {
        let mut candidates = previewed.get(index).into_iter().chain(previewed);
        if let Some(counterpart) = candidates
            .find(|it| is_same(it, rendered))
            .or_else(|| moved.next())
        {
            pairs.push((index + 1, counterpart, rendered));
        }
    }
    pairs
}

pub(crate) fn compare(
    location: &str,
    preview: &Value,
    rendering: &Value,
    missing: &mut Vec<String>,
) {
    let losses = losses(preview, rendering);
    missing.extend(losses.iter().map(|loss| loss.at(location)));
}

/// The protections of one service, endpoint or backend that its new form lacks.
pub(crate) fn losses<'v>(old: &'v Value, new: &'v Value) -> Vec<ProtectionLoss<'v>> {
    let mut losses = Vec::new();
    let kept = protections(new);
    for protection in protections(old) {
        // A namespace that is missing as a whole is reported once, not with each of its options.
        let is_implied =
            protection.option.is_some() && kept.iter().all(|other| other.name != protection.name);
        if !kept.contains(&protection) && !is_implied {
            let ProtectionSetting { name, option } = protection;
            losses.push(ProtectionLoss::Setting { name, option });
        }
    }
    // A check that is new as a whole takes nothing away.
    let had_check = namespace(old, "auth/validator")
        .or(namespace(old, "auth/api-keys"))
        .is_some();
    for (name, options) in namespaces_of(new) {
        let before = namespace(old, name).unwrap_or(&Value::Null);
        let widening = NamespaceSpec::find(name).map_or(&[][..], |spec| spec.widening_options);
        for option in widening {
            if had_check && is_set(&options[option]) && !is_set(&before[option]) {
                losses.push(ProtectionLoss::Lifted { name, option });
            }
        }
    }
    let lacking = |before: Vec<&'v str>, after: Vec<&'v str>| {
        let fields = before.into_iter();
        fields.filter(move |field| !after.iter().any(|kept| matches(field, kept)))
    };
    let undeleted = lacking(deleted_fields(old), deleted_fields(new));
    losses.extend(undeleted.map(ProtectionLoss::DeletedField));
    // If no fields are denied at all, the whole filter was already reported above.
    if !listed_fields(new, "deny").is_empty() {
        let undenied = lacking(listed_fields(old, "deny"), listed_fields(new, "deny"));
        losses.extend(undenied.map(ProtectionLoss::DeniedField));
    }
    losses
}

/// Whether a service, an endpoint or a backend removes fields from responses.
pub(crate) fn filters_fields(owner: &Value) -> bool {
    let has = |key| member(owner, key).is_some_and(is_set);
    has("allow") || has("deny") || !deleted_fields(owner).is_empty()
}

/// The fields that a `flatmap_filter` deletes.
fn deleted_fields(owner: &Value) -> Vec<&str> {
    let Some(proxy) = namespace(owner, "proxy") else {
        return Vec::new();
    };
    let operations = objects(proxy, "flatmap_filter").iter();
    let deletions = operations.filter(|operation| text(operation, "type") == "del");
    let arguments = deletions.flat_map(|operation| objects(operation, "args"));
    let fields = arguments.filter_map(Value::as_str);
    fields.filter(|field| !field.is_empty()).collect()
}

/// The fields in `allow` or `deny`.
pub(crate) fn listed_fields<'v>(owner: &'v Value, key: &str) -> Vec<&'v str> {
    let items = member(owner, key).and_then(Value::as_array);
    let fields = items.into_iter().flatten().filter_map(Value::as_str);
    fields.filter(|field| !field.is_empty()).collect()
}

/// A protecting namespace or key, or one restricting option of a namespace.
#[derive(PartialEq, Eq)]
struct ProtectionSetting<'v> {
    name: &'v str,
    option: Option<&'static str>,
}

/// The protections of one service, endpoint or backend.
fn protections(owner: &Value) -> Vec<ProtectionSetting<'_>> {
    let whole = |name| ProtectionSetting { name, option: None };
    let mut found = Vec::new();
    for key in ["allow", "deny", "tls"] {
        if member(owner, key).is_some_and(|value| is_set(value) && !is_on(value, "disabled")) {
            found.push(whole(key));
        }
    }
    if requires_client_certificate(owner) {
        found.push(ProtectionSetting {
            name: "tls",
            option: Some("enable_mtls"),
        });
    }
    for (name, options) in namespaces_of(owner) {
        if !NamespaceEffect::of(name).protects() || !is_in_effect(name, options) {
            continue;
        }
        found.push(whole(name));
        let restricting = RESTRICTING_OPTIONS.into_iter();
        let restricting = restricting.filter(|option| member(options, option).is_some_and(is_set));
        found.extend(restricting.map(|option| ProtectionSetting {
            name,
            option: Some(option),
        }));
    }
    found
}

pub(crate) fn requires_client_certificate(service: &Value) -> bool {
    member(service, "tls").is_some_and(|tls| is_on(tls, "enable_mtls") && !is_on(tls, "disabled"))
}

/// A namespace without options does nothing, unless it uses those of the service.
pub(crate) fn is_in_effect(name: &str, options: &Value) -> bool {
    let needs_no_options =
        options.is_object() && NamespaceSpec::find(name).is_some_and(|spec| spec.inherits_options);
    is_set(options) || needs_no_options
}

/// Whether a flag is enabled. KrakenD also accepts service-level flags written as strings.
pub(crate) fn is_on(section: &Value, flag: &str) -> bool {
    let is_off = |text: &str| {
        ["0", "f", "false"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(text))
    };
    member(section, flag).is_some_and(|value| is_set(value) && !value.as_str().is_some_and(is_off))
}

pub(crate) fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => items.iter().any(is_set),
        Value::Object(members) => !members.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn service(path: &str, extra: Value) -> Value {
        json!({"endpoints": [{"endpoint": path, "extra_config": extra, "backend": [{"url_pattern": "/b", "deny": ["salary"]}]}]})
    }

    #[test]
    fn a_lost_namespace_option_or_field_filter_is_named() {
        let validator = json!({"auth/validator": {"alg": "RS256", "issuer": "${ISSUER}"}});
        let preview = service("/${PREFIX}/admin", validator);
        let open = service("/v1/admin", json!({}));
        assert_eq!(
            missing_protections(&preview, &open),
            ["\"auth/validator\" of endpoint GET /v1/admin"]
        );
        let long = "github.com/devopsfaith/krakend-jose/validator";
        let mut weaker = service("/v1/admin", json!({long: {"alg": "RS256", "issuer": ""}}));
        weaker["endpoints"][0]["backend"][0]["deny"] = json!([]);
        assert_eq!(
            missing_protections(&preview, &weaker),
            [
                "\"issuer\" in \"auth/validator\" of endpoint GET /v1/admin",
                "\"deny\" of backend 1 of endpoint GET /v1/admin"
            ]
        );
    }

    #[test]
    fn a_protection_is_found_in_every_form_that_krakend_reads() {
        let long = "github.com/devopsfaith/krakend-jose/validator";
        let options = json!({"alg": "RS256"});
        for (before, after) in [
            (json!([{"auth/validator": options}]), json!([])),
            (
                json!({long: options}),
                json!({long: options, "auth/validator": {}}),
            ),
            (json!({"auth/basic": {}}), json!({})),
        ] {
            let missing =
                missing_protections(&service("/a", before.clone()), &service("/a", after));
            assert_eq!(missing.len(), 1, "{before}");
        }
    }

    #[test]
    fn the_checks_of_the_embedded_gateway_are_lost_by_removal_or_by_an_alternative() {
        let token = json!({"auth/validator": {"alg": "RS256"}});
        let with = |name: &str, options: Value| {
            let mut extra = token.clone();
            extra[name] = options;
            service("/a", extra)
        };
        let plain = service("/a", token.clone());
        for (before, after) in [
            (
                &with("krakend-node/forward-auth", json!({"url": "http://a"})),
                &plain,
            ),
            (
                &with("krakend-node/ip-filter", json!({"CIDR": ["::1"]})),
                &plain,
            ),
            (
                &with("krakend-node/auth", json!({"audiences": ["web"]})),
                &plain,
            ),
            (
                &plain,
                &with("krakend-node/auth", json!({"key_or_token": true})),
            ),
            (
                &plain,
                &with("krakend-node/auth", json!({"issuers": [{"issuer": "b"}]})),
            ),
        ] {
            assert_eq!(
                missing_protections(before, after).len(),
                1,
                "{before} {after}"
            );
        }
    }

    #[test]
    fn a_change_of_who_may_name_the_client_is_reported() {
        let trusting = json!({"extra_config": {"router": {"trusted_proxies": ["0.0.0.0/0"]}}});
        let mut changes = crate::ProtectionChanges::default();
        changes.add("the service", &json!({}), &trusting);
        assert_eq!(changes.changed.len(), 1, "{changes:?}");
    }

    #[test]
    fn an_endpoint_that_moved_keeps_its_protections() {
        let preview = service("/v1/admin", json!({"auth/validator": {"alg": "RS256"}}));
        assert_eq!(
            missing_protections(&preview, &service("/v2/admin", json!({}))),
            ["\"auth/validator\" of endpoint GET /v2/admin"]
        );
        let mut renamed = service("/dev-admin", json!({}));
        renamed["endpoints"][0]["backend"] = json!([{"url_pattern": "/dev/b"}]);
        assert_eq!(
            missing_protections(&preview, &renamed),
            [
                "\"auth/validator\" of endpoint GET /dev-admin",
                "\"deny\" of backend 1 of endpoint GET /dev-admin"
            ]
        );
    }

    #[test]
    fn requests_that_reach_an_open_endpoint_bypass_a_protection() {
        // A path with `!` has a token check.
        let document = |paths: &str| {
            let endpoints = paths.split(' ').map(|path| match path.strip_suffix('!') {
                Some(path) => json!({"endpoint": path, "extra_config": {"auth/basic": {}}}),
                None => json!({"endpoint": path}),
            });
            json!({"endpoints": Vec::from_iter(endpoints)})
        };
        for (preview, rendering, count) in [
            ("/u/export! /u/{id}", "/u/{id}", 1),
            ("/u/{id}!", "/u/{id}! /u/debug", 1),
            ("/v1/admin! /__catchall", "/v2/admin! /__catchall", 1),
            ("/u/export! /u/{id}!", "/u/{id}!", 0),
            ("/${P}/admin! /__catchall", "/v2/admin! /__catchall", 0),
            ("/${P}/about /__catchall!", "/v2/about /__catchall!", 0),
        ] {
            let bypassed = bypassed_protections(&document(preview), &document(rendering));
            assert_eq!(bypassed.len(), count, "{preview}: {bypassed:?}");
        }
    }

    #[test]
    fn a_guard_with_fewer_rules_is_bypassed() {
        for (name, full, reduced) in [
            (
                "modifier/lua-proxy",
                json!({"pre": "a()", "live": true}),
                json!({"live": true}),
            ),
            (
                "security/bot-detector",
                json!({"deny": ["a", "b"]}),
                json!({"deny": ["a"]}),
            ),
            (
                "router",
                json!({"max_payload": 9}),
                json!({"max_payload": 0}),
            ),
            (
                "validation/cel",
                json!([{"check_expr": "a"}, {"check_expr": "b"}]),
                json!([{"check_expr": "a"}]),
            ),
        ] {
            let full = service("/a", json!({name: full}));
            let reduced = service("/a", json!({name: reduced}));
            assert_eq!(bypassed_protections(&full, &reduced).len(), 1, "{name}");
            assert!(bypassed_protections(&reduced, &full).is_empty(), "{name}");
        }
    }

    #[test]
    fn an_empty_or_shorter_list_of_denied_fields_is_a_loss() {
        let denying = |fields: Value| json!({"endpoints": [{"endpoint": "/a", "backend": [{"deny": fields}]}]});
        let preview = denying(json!(["ssn", "${MORE}"]));
        for (fields, expected) in [
            (
                json!([""]),
                &["\"deny\" of backend 1 of endpoint GET /a"][..],
            ),
            (
                json!(["salary"]),
                &["\"ssn\" in \"deny\" of backend 1 of endpoint GET /a"],
            ),
            (json!(["salary", "ssn"]), &[]),
        ] {
            assert_eq!(missing_protections(&preview, &denying(fields)), expected);
        }
    }

    #[test]
    fn a_field_that_is_no_longer_deleted_is_a_loss() {
        let deleting = |fields: Value| {
            let filter = json!([{"type": "del", "args": fields}]);
            service("/a", json!({"proxy": {"flatmap_filter": filter}}))
        };
        let preview = deleting(json!(["ssn"]));
        assert!(missing_protections(&preview, &deleting(json!(["pin", "ssn"]))).is_empty());
        assert_eq!(
            missing_protections(&preview, &service("/a", json!({}))),
            ["the deletion of \"ssn\" in \"flatmap_filter\" of endpoint GET /a"]
        );
    }

    #[test]
    fn other_endpoints_and_added_protections_are_no_loss() {
        let protected = service("/admin", json!({"auth/validator": {"alg": "RS256"}}));
        let other = |path: &str| json!({"endpoint": path, "backend": [{"url_pattern": "/other"}]});
        let elsewhere = json!({"endpoints": [other("/administration"), other("/debug")]});
        assert!(missing_protections(&protected, &elsewhere).is_empty());
        let cached = service("/admin", json!({"security/cors": {"allow_origins": ["*"]}}));
        assert!(missing_protections(&cached, &protected).is_empty());
    }

    #[test]
    fn mutual_tls_that_is_switched_off_is_a_loss() {
        let tls = |mutual: Value| json!({"TLS": {"public_key": "a.pem", "Enable_mTLS": mutual}});
        assert_eq!(
            missing_protections(&tls(json!(true)), &tls(json!("false"))),
            ["\"enable_mtls\" in \"tls\" of the service"]
        );
        assert!(missing_protections(&tls(json!(true)), &tls(json!("1"))).is_empty());
    }
}
