//! Finds the protections that a version drops or changes. An endpoint is compared with the one whose requests it takes over, or
//! which it seems to replace under another path or method.

use std::collections::{BTreeMap, VecDeque};

use krakend_document::ProtectionChanges;
use serde_json::Value;

use super::impact::backends;
use super::normalized::NormalizedDocument;
use super::routes::{EndpointKey, RoutePredecessor, predecessors, successors};

/// The traits that a moved endpoint may have kept, from the strongest evidence to none. The last ones pair unrelated endpoints, so
/// that a rewritten endpoint cannot lose a protection unnoticed.
const MOVE_TRAITS: [fn(&EndpointKey, &Value) -> String; 7] = [
    |(path, method), endpoint| {
        format!(
            "{method} {} {}",
            last_segment(path),
            backend_paths(endpoint)
        )
    },
    |(path, _), endpoint| format!("{path} {}", backend_paths(endpoint)),
    |(_, method), endpoint| format!("{method} {}", backend_paths(endpoint)),
    |(path, _), _| path.clone(),
    |(path, method), _| format!("{method} {}", last_segment(path)),
    |(_, method), _| method.clone(),
    |_, _| String::new(),
];

pub fn protection_changes(old: &NormalizedDocument, new: &NormalizedDocument) -> ProtectionChanges {
    let mut changes = ProtectionChanges::default();
    changes.add("the service", &old.root, &new.root);
    let kept = old
        .endpoints
        .keys()
        .filter(|it| new.endpoints.contains_key(*it));
    let mut pairs: Vec<_> = kept.map(|it| (it, it)).collect();
    pairs.extend(
        predecessors(&old.endpoints, &new.endpoints)
            .into_iter()
            .map(|(key, it)| match it {
                RoutePredecessor::Renamed(former) | RoutePredecessor::Shadowed(former) => {
                    (former, key)
                }
            }),
    );
    pairs.extend(successors(&old.endpoints, &new.endpoints));
    pairs.extend(moved_endpoints(old, new));
    pairs.sort_unstable();
    pairs.dedup();
    for (from, to) in pairs {
        let former = if from == to {
            String::new()
        } else {
            format!(" (in place of {} {})", from.1, from.0)
        };
        changes.add(
            &format!("endpoint {} {}{former}", to.1, to.0),
            &old.endpoints[from],
            &new.endpoints[to],
        );
    }
    changes
}

/// Pairs removed endpoints with added ones. Of several removed ones that fit, one that has settings of its own goes first.
fn moved_endpoints<'k>(
    old: &'k NormalizedDocument,
    new: &'k NormalizedDocument,
) -> Vec<(&'k EndpointKey, &'k EndpointKey)> {
    let only_in = |these: &'k NormalizedDocument, others: &NormalizedDocument| {
        Vec::from_iter(
            these
                .endpoints
                .iter()
                .filter(|it| !others.endpoints.contains_key(it.0)),
        )
    };
    let (mut removed, mut added, mut pairs) = (only_in(old, new), only_in(new, old), Vec::new());
    for trait_of in MOVE_TRAITS {
        removed.sort_by_key(|(key, endpoint)| (endpoint["extra_config"].is_null(), *key));
        let mut by_trait = BTreeMap::<_, VecDeque<_>>::new();
        for it in removed {
            by_trait
                .entry(trait_of(it.0, it.1))
                .or_default()
                .push_back(it);
        }
        added.retain(|(key, endpoint)| {
            let former = by_trait
                .get_mut(&trait_of(key, endpoint))
                .and_then(VecDeque::pop_front);
            pairs.extend(former.map(|it| (it.0, *key)));
            former.is_none()
        });
        removed = by_trait.into_values().flatten().collect();
    }
    pairs
}

fn last_segment(path: &str) -> &str {
    path.rsplit('/')
        .find(|it| !it.is_empty() && !it.starts_with('{'))
        .unwrap_or_default()
}

fn backend_paths(endpoint: &Value) -> String {
    backends(endpoint)
        .map(|it| it["url_pattern"].to_string())
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn protection_changes(old: &Value, new: &Value) -> ProtectionChanges {
        let old = NormalizedDocument::new(old.clone());
        super::protection_changes(&old, &NormalizedDocument::new(new.clone()))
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
            (limit(5), limit(50), (0, 1)),
            (limit(50), limit(5), (0, 0)),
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
}
