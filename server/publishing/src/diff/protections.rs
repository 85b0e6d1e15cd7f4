//! Finds the protections that a version drops or changes. An endpoint is compared with the one whose requests it takes over, or
//! which it seems to replace under another path or method.

use std::collections::{BTreeMap, BTreeSet};

use krakend_api::EndpointProtection;
use krakend_document::matcher::{MatchMode, RouteTransfers, pair_endpoints};
use krakend_document::{
    EndpointKey, NamespaceEffect, ProtectionChanges, endpoint_key, is_access_check, namespaces_of,
};
use serde_json::Value;

use super::normalized::NormalizedDocument;

pub(super) fn protection_of(endpoint: &Value) -> EndpointProtection {
    use NamespaceEffect::{Access, RateLimit, Rule, Schema};
    let mut protection = EndpointProtection::default();
    for (name, options) in namespaces_of(endpoint) {
        match NamespaceEffect::of(name) {
            _ if is_access_check(name, options) => protection.access.push(name.into()),
            Access | RateLimit | Rule | Schema => protection.limits.push(name.into()),
            _ => {}
        }
    }
    protection
}

/// The endpoints of two versions that are compared with each other.
pub(super) struct ComparedEndpoints {
    /// The old key and the new one.
    pub pairs: Vec<(EndpointKey, EndpointKey)>,
    /// The pairs of a removed and an added endpoint that do not resemble each other.
    guesses: BTreeSet<(EndpointKey, EndpointKey)>,
    /// False if too many routes overlap to compare them all.
    pub is_complete: bool,
}

impl ComparedEndpoints {
    /// An endpoint can only resemble one of the same owner, because one version may have unrelated changes of several.
    pub fn of<O: Ord>(
        old: &NormalizedDocument,
        new: &NormalizedDocument,
        owner_of_path: impl Fn(&str) -> O,
    ) -> Self {
        let mut by_owner = BTreeMap::<O, [Vec<&Value>; 2]>::new();
        for (side, document) in [old, new].into_iter().enumerate() {
            for ((path, _), endpoint) in &document.endpoints {
                by_owner.entry(owner_of_path(path)).or_default()[side].push(endpoint);
            }
        }
        let mut pairs = Vec::new();
        let mut guesses = BTreeSet::new();
        for [before, after] in by_owner.values() {
            for pair in pair_endpoints(before, after, MatchMode::Version) {
                let keys = (endpoint_key(pair.old), endpoint_key(pair.new));
                if keys.0 != keys.1 && pair.is_guess() {
                    guesses.insert(keys.clone());
                }
                pairs.push(keys);
            }
        }
        let transfers = RouteTransfers::between(&old.endpoints, &new.endpoints);
        for transfer in &transfers.all {
            let keys = (transfer.from.clone(), transfer.to.clone());
            guesses.remove(&keys);
            pairs.push(keys);
        }
        pairs.sort_unstable();
        pairs.dedup();
        Self {
            pairs,
            guesses,
            is_complete: transfers.is_complete,
        }
    }

    /// Such as `GET /v2/a (in place of GET /a)`.
    pub fn name(&self, from: &EndpointKey, to: &EndpointKey) -> String {
        let [old, new] = [from, to].map(|(path, method)| format!("{method} {path}"));
        if from == to {
            new
        } else if self.guesses.contains(&(from.clone(), to.clone())) {
            format!("{new} (if it replaces {old})")
        } else {
            format!("{new} (in place of {old})")
        }
    }
}

pub fn protection_changes<O: Ord>(
    old: &NormalizedDocument,
    new: &NormalizedDocument,
    owner_of_path: impl Fn(&str) -> O,
) -> ProtectionChanges {
    let mut changes = ProtectionChanges::default();
    changes.add("the service", &old.root, &new.root);
    let compared = ComparedEndpoints::of(old, new, owner_of_path);
    if !compared.is_complete {
        let unknown = "those of routes that overlap in part, which are too many to compare";
        changes.changed.push(unknown.into());
    }
    for (from, to) in &compared.pairs {
        let location = format!("endpoint {}", compared.name(from, to));
        changes.add(&location, &old.endpoints[from], &new.endpoints[to]);
    }
    changes
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn protection_changes(old: &Value, new: &Value) -> ProtectionChanges {
        let old = NormalizedDocument::new(old.clone());
        let new = NormalizedDocument::new(new.clone());
        super::protection_changes(&old, &new, |path| path.starts_with("/team/"))
    }

    fn endpoint(route: &str, backend: &str, extra: Value) -> Value {
        let (method, path) = route.split_once(' ').unwrap();
        json!({"endpoint": path, "method": method, "extra_config": extra, "backend": [{"url_pattern": backend}]})
    }

    fn changes(old: &[Value], new: &[Value]) -> ProtectionChanges {
        protection_changes(&json!({"endpoints": old}), &json!({"endpoints": new}))
    }

    #[test]
    fn a_moved_endpoint_is_compared_with_its_former_self_and_not_with_another_moved_one() {
        let validator = |options| json!({"auth/validator": options});
        let old = [
            endpoint(
                "GET /admin",
                "/a",
                validator(json!({"jwk_url": "https://a", "roles": ["x"]})),
            ),
            endpoint(
                "GET /login",
                "/l",
                json!({"qos/ratelimit/router": {"max_rate": 1}}),
            ),
        ];
        let new = [
            endpoint(
                "GET /v2/admin",
                "/v2/a",
                validator(json!({"jwk_url": "https://b", "cache": true})),
            ),
            endpoint("POST /login", "/l", json!({})),
        ];
        let found = changes(&old, &new);
        let lost = [
            r#""roles" in "auth/validator" of endpoint GET /v2/admin (in place of GET /admin)"#,
            r#""qos/ratelimit/router" of endpoint POST /login (in place of GET /login)"#,
        ];
        assert_eq!(found.lost, lost);
        assert_eq!(
            found.changed,
            [r#""jwk_url" in "auth/validator" of endpoint GET /v2/admin (in place of GET /admin)"#]
        );
    }

    #[test]
    fn a_rewritten_endpoint_and_a_wider_route_cannot_hide_a_lost_check() {
        let protected = endpoint("GET /u/export", "/e", json!({"auth/basic": {}}));
        let (rewritten, wider) = (
            endpoint("PUT /x", "/y", json!({})),
            endpoint("GET /u/{id}", "/u", json!({})),
        );
        assert_eq!(
            changes(std::slice::from_ref(&protected), &[rewritten])
                .lost
                .len(),
            1
        );
        assert_eq!(changes(&[protected, wider.clone()], &[wider]).lost.len(), 1);
    }

    #[test]
    fn an_endpoint_replaces_another_owners_only_if_it_gets_its_requests() {
        let old = [endpoint("GET /team/a", "/a", json!({"auth/basic": {}}))];
        for (route, lost_count) in [("GET /team/b", 1), ("GET /b", 0), ("GET /{x}/a", 1)] {
            let found = changes(&old, &[endpoint(route, "/a", json!({}))]);
            assert_eq!(found.lost.len(), lost_count, "{route}");
        }
    }

    #[test]
    fn every_kind_of_protection_is_reported_when_it_is_weakened() {
        let backend =
            |members: Value| json!({"endpoints": [{"endpoint": "/a", "backend": [members]}]});
        let service = |name: &str, options: Value| json!({"extra_config": {name: options}});
        let limit = |rate| service("qos/ratelimit/service", json!({"max_rate": rate}));
        for (old, new, expected) in [
            (
                backend(json!({"url_pattern": "/u", "deny": ["s"]})),
                backend(json!({"url_pattern": "/v2/u"})),
                (1, 0),
            ),
            (
                backend(json!({"allow": ["a"]})),
                backend(json!({"allow": ["a", "b"]})),
                (0, 1),
            ),
            (
                backend(json!({"allow": ["a", "b"]})),
                backend(json!({"allow": ["a"]})),
                (0, 0),
            ),
            (
                backend(service("qos/ratelimit/proxy", json!({"max_rate": 1}))),
                backend(json!({})),
                (1, 0),
            ),
            (
                service("security/http", json!({"allowed_hosts": ["a"]})),
                service("security/http", json!({"frame_deny": false})),
                (1, 0),
            ),
            (
                service("security/cors", json!({"allow_origins": ["a"]})),
                service("security/cors", json!({})),
                (0, 1),
            ),
            (
                service("router", json!({"max_payload": 9})),
                json!({}),
                (0, 1),
            ),
            (
                backend(json!({"deny": ["user.pw"]})),
                backend(json!({"deny": ["user.pw"], "target": "user"})),
                (0, 1),
            ),
            (
                backend(json!({"input_headers": ["A"], "extra_config": {"validation/cel": ["a"]}})),
                backend(json!({"extra_config": {"validation/cel": ["a"]}})),
                (0, 1),
            ),
            (backend(json!({})), backend(json!({"target": "a"})), (0, 0)),
            (limit(5), limit(50), (0, 1)),
            (limit(50), limit(5), (0, 0)),
            (limit(5), limit(-1), (0, 1)),
            (
                limit(5),
                service("qos/ratelimit/service", json!({"max_rate": "5"})),
                (0, 1),
            ),
            (json!({}), limit(5), (0, 0)),
        ] {
            let found = protection_changes(&old, &new);
            assert_eq!(
                (found.lost.len(), found.changed.len()),
                expected,
                "{old} {found:?}"
            );
        }
    }

    #[test]
    fn a_guessed_successor_is_named_as_a_guess() {
        let limit = json!({"qos/ratelimit/router": {"max_rate": 1}});
        let old = [endpoint("GET /login", "/l", limit)];
        let new = [endpoint("GET /invoices", "/i", json!({}))];
        let lost =
            r#""qos/ratelimit/router" of endpoint GET /invoices (if it replaces GET /login)"#;
        assert_eq!(changes(&old, &new).lost, [lost]);
    }
}
