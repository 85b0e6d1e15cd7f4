//! Warns when a wildcard endpoint receives requests for a path whose own endpoint is better protected. This affects requests with
//! another method, or all requests once that endpoint is removed.

use std::collections::BTreeMap;

use krakend_document::matcher::{RouteTransfer, RouteTransfers};
use krakend_document::{EndpointKey, NamespaceEffect, RESTRICTING_OPTIONS};
use krakend_routing::{METHODS, RouteLookup, Router};
use memchr::memmem;

use super::linter::ConfigLinter;
use super::report::{CheckStrictness, ConfigReport};
use super::severity_rules::FindingMessage;
use super::{read_leniently, source};
use crate::config::model::{CATCH_ALL, EndpointConfig, ServiceConfig};
use crate::config::route_table;

const CODE: &str = "less-protected-route";
/// A sample value for path parameters that is unlikely to be a literal segment of any route.
const ANY_SEGMENT: &str = "~";

/// False if the document certainly has no wildcard, without parsing it.
pub fn may_have_wildcards(document: &[u8]) -> bool {
    let has = |text: &str| memmem::find(document, text.as_bytes()).is_some();
    has("/*\"") || has(&CATCH_ALL[1..])
}

/// Warns if requests for an endpoint's path with another method reach a less protected wildcard. `pointers` has the JSON pointer
/// of each endpoint.
pub fn check_other_methods(linter: &mut ConfigLinter, config: &ServiceConfig, pointers: &[String]) {
    if !config.endpoints.iter().any(EndpointConfig::is_wildcard) {
        return;
    }
    let table = route_table(config);
    for (endpoint, pointer) in config.endpoints.iter().zip(pointers) {
        let others = METHODS.into_iter().filter(|it| *it != endpoint.method);
        let exposed = others.filter_map(|method| {
            let wildcard = wildcard_for(config, &table, method, endpoint)?;
            // An endpoint with the same path and another method is deliberate, so it is not reported.
            let missing = missing_protection(endpoint, wildcard)
                .filter(|_| wildcard.route != endpoint.route)?;
            Some(((&wildcard.endpoint, missing), method))
        });
        let mut methods = BTreeMap::<_, Vec<_>>::new();
        exposed.for_each(|(key, method)| methods.entry(key).or_default().push(method));
        for ((wildcard, missing), methods) in methods {
            let (methods, path) = (methods.join(", "), &endpoint.endpoint);
            let message = format!(
                "{methods} {path} goes to {wildcard}, which lacks the {missing} of {} {path}; protect the wildcard too, or add endpoints for these methods",
                endpoint.method
            );
            linter.warn(
                CODE,
                pointer.clone(),
                FindingMessage::with_subject(format!("{wildcard} {missing}"), message),
            );
        }
    }
}

impl ConfigReport {
    /// Adds a warning for each endpoint of `serving` that `document` removes and whose requests would then reach a less protected
    /// wildcard.
    #[must_use]
    pub fn with_removed_routes(mut self, document: &[u8], serving: &[u8]) -> Self {
        let (Some(new), Some(old), Ok(source)) = (
            read_leniently(document),
            read_leniently(serving),
            source::read(document),
        ) else {
            return self;
        };
        let old = served_endpoints(&old);
        let new = served_endpoints(&new);
        let mut linter = ConfigLinter::new(CheckStrictness::Lenient);
        for RouteTransfer { from, to, .. } in RouteTransfers::between(&old, &new).all {
            let (path, method) = from;
            let wildcard = new[to];
            if wildcard.is_wildcard()
                && !new.contains_key(from)
                && let Some(missing) = missing_protection(old[from], wildcard)
            {
                let message = format!(
                    "{method} {path} is removed, so its requests go to {}, which lacks its {missing}; keep the endpoint, or protect the wildcard too",
                    wildcard.endpoint
                );
                linter.warn(CODE, "/endpoints".to_owned(), message);
            }
        }
        let findings = linter.into_report(source.text).findings;
        findings.into_iter().for_each(|it| self.add(it));
        self
    }
}

/// The endpoints that the router registers. Of two that conflict, it takes the first.
fn served_endpoints(config: &ServiceConfig) -> BTreeMap<EndpointKey, &EndpointConfig> {
    let table = route_table(config);
    let mut served = BTreeMap::new();
    for endpoint in &config.endpoints {
        let routed = table.endpoint_of(&endpoint.method, &sample_path(endpoint));
        if endpoint.is_wildcard() || routed == Some(&endpoint.endpoint) {
            let key = (endpoint.endpoint.to_string(), endpoint.method.to_string());
            served.entry(key).or_insert(endpoint);
        }
    }
    served
}

/// The wildcard that takes a request with this method for the path of `endpoint`.
fn wildcard_for<'c>(
    config: &'c ServiceConfig,
    table: &Router,
    method: &str,
    endpoint: &EndpointConfig,
) -> Option<&'c EndpointConfig> {
    match table.lookup(method, &sample_path(endpoint)) {
        RouteLookup::Wildcard(found) => config.endpoints.get(found.index),
        _ => None,
    }
}

fn sample_path(endpoint: &EndpointConfig) -> String {
    let segments = endpoint
        .route
        .split('/')
        .map(|segment| match segment.find(['{', '*']) {
            Some(offset) => format!("{}{ANY_SEGMENT}", &segment[..offset]),
            None => segment.replace('%', "%25"),
        });
    segments.collect::<Vec<_>>().join("/")
}

/// The most important protection of `endpoint` that `wildcard` does not have.
fn missing_protection(endpoint: &EndpointConfig, wildcard: &EndpointConfig) -> Option<String> {
    let missing = endpoint.extra.0.iter().filter_map(|(name, own)| {
        let effect = NamespaceEffect::of(name);
        match wildcard.extra.get(name) {
            None if effect.protects() => Some((effect, *name)),
            Some(other) if effect == NamespaceEffect::Access => {
                let differs =
                    |option: &&str| !own[option].is_null() && own[option] != other[option];
                Some((effect, RESTRICTING_OPTIONS.into_iter().find(differs)?))
            }
            _ => None,
        }
    });
    let (_, name) = missing.min()?;
    Some(format!("{name:?}"))
}

#[cfg(test)]
mod tests {
    use krakend_document::{ConfigLevel, NAMESPACES};
    use serde_json::{Value, json};

    use super::*;
    use crate::check::check;

    fn document(endpoints: &[(&str, &Value)]) -> Vec<u8> {
        let endpoints = endpoints.iter().map(|(route, extra)| {
            let (method, path) = route.split_once(' ').expect("a method and a path");
            json!({"endpoint": path, "method": method, "extra_config": extra, "backend": [{"url_pattern": "/"}]})
        });
        let endpoints: Vec<_> = endpoints.collect();
        json!({"version": 3, "host": ["http://h:80"], "endpoints": endpoints})
            .to_string()
            .into_bytes()
    }

    fn validator(roles: &[&str]) -> Value {
        json!({"auth/validator": {"alg": "RS256", "jwk_url": "https://h/keys", "roles_key": "roles", "roles": roles}})
    }

    fn warnings(report: &ConfigReport) -> Vec<&str> {
        let found = report.warnings().filter(|it| it.code == CODE);
        found
            .filter_map(|it| it.message.split(';').next())
            .collect()
    }

    #[test]
    fn another_method_that_reaches_a_less_protected_wildcard_is_a_warning() {
        let (open, admins, users) = (json!({}), validator(&["admin"]), validator(&["user"]));
        for (wildcard, expected) in [
            (
                ("POST /v1/*", &open),
                vec![
                    r#"POST /v1/admin/{id} goes to /v1/*, which lacks the "auth/validator" of GET /v1/admin/{id}"#,
                ],
            ),
            (
                ("GET /__catchall", &users),
                vec![
                    r#"POST, PUT, PATCH, DELETE /v1/admin/{id} goes to /__catchall, which lacks the "roles" of GET /v1/admin/{id}"#,
                ],
            ),
            (("POST /v1/*", &admins), vec![]),
            (("GET /v1/*", &open), vec![]),
        ] {
            let document = document(&[("GET /v1/admin/{id}", &admins), wildcard]);
            assert_eq!(
                warnings(&check(&document, CheckStrictness::Strict)),
                expected
            );
        }
    }

    #[test]
    fn a_wildcard_is_compared_with_every_protection_that_an_endpoint_can_have() {
        for spec in NAMESPACES {
            if !spec.levels.is_empty() && !spec.levels.contains(&ConfigLevel::Endpoint) {
                continue;
            }
            let extra = json!({spec.name: {}});
            let document = document(&[("GET /v1/admin", &extra), ("POST /v1/*", &json!({}))]);
            let report = check(&document, CheckStrictness::Lenient);
            assert_eq!(
                warnings(&report).len(),
                usize::from(spec.effect.protects()),
                "{}: {report}",
                spec.name
            );
        }
    }

    #[test]
    fn a_removed_endpoint_that_reaches_a_less_protected_wildcard_is_a_warning() {
        let (open, admins) = (json!({}), validator(&["admin"]));
        let serving = document(&[("GET /v1/admin/*", &admins), ("GET /v1/about", &open)]);
        for (endpoints, count) in [
            (vec![("GET /v1/*", &open)], 1),
            (vec![("GET /v1/*", &admins)], 0),
            (vec![("GET /v1/*", &open), ("GET /v1/admin/*", &admins)], 0),
        ] {
            let document = document(&endpoints);
            assert!(may_have_wildcards(&document));
            let report = ConfigReport::default().with_removed_routes(&document, &serving);
            assert_eq!(warnings(&report).len(), count, "{report}");
        }
    }
}
