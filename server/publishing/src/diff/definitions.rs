//! Reduces a document to what the catalogue shows of each endpoint.

use std::collections::{BTreeMap, BTreeSet};

use krakend_api::{EndpointBackend, EndpointProtection};
use krakend_bundle::{has_reference, text_with_defaults};
use krakend_document::{backends, endpoint_key, member, service_access_checks};
use krakend_domain::{CountedEndpoint, Digest};
use krakend_gateway::url_pattern_label;
use krakend_routing::{RouteIndex, RoutePattern};
use serde_json::{Value, json};

use super::hosts::host_sets;
use super::normalized::NormalizedDocument;
use super::protections::protection_of;
use crate::document::canonical_digest;

pub type EndpointDefinitions = BTreeMap<CountedEndpoint, EndpointDefinition>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointDefinition {
    /// Changes with the endpoint's options, with its bundled files, and with the hosts that it
    /// takes from the service.
    pub digest: Digest,
    pub protection: EndpointProtection,
    pub backends: Vec<EndpointBackend>,
    /// A node may give the variable its own value, and then counts the requests under another path.
    pub has_variable_path: bool,
}

/// The name under which a node counts an endpoint of this document, unless it has its own value for a variable.
pub fn counted_endpoint(document: &Value, method: &str, path: &str) -> CountedEndpoint {
    let filled = text_with_defaults(document, path);
    let (path, _) = endpoint_key(&json!({"endpoint": filled}));
    CountedEndpoint::new(method, &path)
}

pub fn endpoint_definitions(document: Value) -> EndpointDefinitions {
    let mut variable_paths = BTreeSet::new();
    let listed = member(&document, "endpoints").and_then(Value::as_array);
    for (path, method) in listed.into_iter().flatten().map(endpoint_key) {
        if has_reference(&path) {
            variable_paths.insert(counted_endpoint(&document, &method, &path));
        }
    }
    let document = NormalizedDocument::with_defaults(document);
    let service_checks = service_access_checks(&document.root);
    let mut definitions = BTreeMap::new();
    for ((path, method), endpoint) in &document.endpoints {
        let hosts = host_sets(endpoint, &document.root);
        let mut protection = protection_of(endpoint);
        for check in &service_checks {
            protection.access.push(format!("{check} of the service"));
        }
        let digest = canonical_digest(&json!([endpoint, hosts])).unwrap_or_default();
        let described = backends(endpoint).zip(hosts).map(|(backend, hosts)| {
            let own_method = backend["method"].as_str().filter(|own| !own.is_empty());
            EndpointBackend {
                method: own_method.unwrap_or(method).to_uppercase(),
                url_pattern: url_pattern_label(backend["url_pattern"].as_str().unwrap_or_default()),
                hosts: hosts.into_iter().collect(),
            }
        });
        let counted = CountedEndpoint::new(method, path);
        let definition = EndpointDefinition {
            digest,
            protection,
            backends: described.collect(),
            has_variable_path: variable_paths.contains(&counted),
        };
        definitions.insert(counted, definition);
    }
    definitions
}

/// The endpoint that now gets the requests of a removed one, such as a wildcard above it.
pub fn successor_of(
    removed: &CountedEndpoint,
    definitions: &EndpointDefinitions,
) -> Option<CountedEndpoint> {
    if definitions.contains_key(removed) {
        return None;
    }
    let endpoints = definitions.keys().cloned();
    let keys = Vec::from_iter(endpoints.map(|endpoint| (endpoint.path, endpoint.method)));
    let requests = RoutePattern::new(&removed.method, &removed.path);
    let (path, method) = RouteIndex::new(keys.iter()).route_of(&requests)?;
    Some(CountedEndpoint::new(method, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(service: Value, endpoint: Value) -> EndpointDefinition {
        let mut document = service;
        document["endpoints"] = json!([endpoint]);
        let mut definitions = endpoint_definitions(document);
        definitions.pop_first().expect("an endpoint").1
    }

    #[test]
    fn an_endpoint_is_open_unless_it_or_the_service_checks_who_calls() {
        let filter = |allow: bool| json!({"krakend-node/ip-filter": {"CIDR": ["10.0.0.0/8"], "allow": allow}});
        let allowing = |networks: &[&str]| json!({"krakend-node/ip-filter": {"CIDR": networks, "allow": true}});
        let keys = json!({"auth/api-keys": {}});
        for (service, own, is_open) in [
            (json!({}), json!({}), true),
            (json!({}), keys.clone(), false),
            (json!({"extra_config": keys}), json!({}), true),
            (json!({}), filter(true), false),
            (json!({}), filter(false), true),
            (json!({}), allowing(&["0.0.0.0/0"]), true),
            (json!({}), allowing(&["128.0.0.0/1", " 0.0.0.0/1"]), true),
            (json!({}), allowing(&["::/1", "8000::/1"]), true),
            (json!({}), allowing(&["::ffff:0:0/96"]), true),
            (json!({}), allowing(&["0.0.0.0/1", "128.0.0.0/2"]), false),
            (json!({}), allowing(&["${OFFICE}"]), false),
            (json!({"extra_config": filter(true)}), json!({}), false),
            (json!({"extra_config": filter(false)}), json!({}), true),
            (json!({"tls": {"enable_mtls": true}}), json!({}), false),
            (
                json!({"tls": {"enable_mtls": true, "disabled": true}}),
                json!({}),
                true,
            ),
            (json!({}), json!({"auth/validator": {}}), true),
            (
                json!({}),
                json!({"krakend-node/auth": {"key_or_token": true}}),
                true,
            ),
        ] {
            let endpoint = json!({"endpoint": "/a", "extra_config": own});
            let access = definition(service.clone(), endpoint).protection.access;
            assert_eq!(access.is_empty(), is_open, "{service} {own}");
        }
    }

    #[test]
    fn the_narrowest_route_that_covers_a_removed_endpoint_is_its_successor() {
        let successor = |served: &[&str], method: &str, path: &str| {
            let endpoints = Vec::from_iter(served.iter().map(|path| json!({"endpoint": path})));
            let definitions = endpoint_definitions(json!({"endpoints": endpoints}));
            let successor = successor_of(&CountedEndpoint::new(method, path), &definitions);
            successor.map(|endpoint| endpoint.to_string())
        };
        let served = ["/v1/*", "/v1/orders/{id}"];
        for (method, path, expected) in [
            ("GET", "/v1/orders/legacy", Some("GET /v1/orders/{id}")),
            ("GET", "/v1/orders/{order}", Some("GET /v1/orders/{id}")),
            ("GET", "/v1/old", Some("GET /v1/*")),
            ("GET", "/v1/orders/{id}", None),
            ("GET", "/v2/old", None),
            ("POST", "/v1/old", None),
        ] {
            let found = successor(&served, method, path);
            assert_eq!(found.as_deref(), expected, "{method} {path}");
        }
        let found = successor(&["/__catchall"], "POST", "/old");
        assert_eq!(found.as_deref(), Some("* /__catchall"));
    }

    #[test]
    fn the_hosts_of_the_service_count_and_a_comment_does_not() {
        let digest = |host: &str, comment: &str| {
            let endpoint =
                json!({"endpoint": "/a", "@comment": comment, "backend": [{"url_pattern": "/"}]});
            definition(json!({"host": [host]}), endpoint).digest
        };
        assert_eq!(digest("http://a", "old"), digest("http://a", "new"));
        assert_ne!(digest("http://a", "old"), digest("http://b", "old"));
    }

    #[test]
    fn a_path_has_the_published_values_of_its_variables_and_is_marked() {
        let endpoints = ["${BASE}/a", "/${VERSION:-v1}/b", "/${OWN}/c", "/d"]
            .map(|path| json!({"endpoint": path}));
        let document = json!({"@bundle": {"variables": {"BASE": "api"}}, "endpoints": endpoints});
        let definitions = endpoint_definitions(document);
        let marked = definitions
            .iter()
            .map(|(endpoint, definition)| (endpoint.path.as_str(), definition.has_variable_path));
        assert_eq!(
            Vec::from_iter(marked),
            [
                ("/${OWN}/c", true),
                ("/api/a", true),
                ("/d", false),
                ("/v1/b", true)
            ]
        );
    }

    #[test]
    fn a_backend_is_described_without_its_secrets() {
        let backend =
            json!({"host": ["http://ada:hunter2pass@a"], "url_pattern": "/b?api_key=hunter2pass"});
        let described = definition(json!({}), json!({"endpoint": "/a", "backend": [backend]}));
        assert!(
            !format!("{described:?}").contains("hunter2"),
            "{described:?}"
        );
    }
}
