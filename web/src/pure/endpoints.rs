//! What a published configuration says of its endpoints: which backends each has, and where a search leads.

use krakend_api::{BackendTotals, Node};
use serde_json::Value;

use super::nodes::Filter;
use super::route;

/// An endpoint of a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub method: String,
    pub path: String,
    backends: Vec<Backend>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Backend {
    hosts: Vec<String>,
    url_pattern: String,
}

/// All endpoints of a document, in its order.
#[must_use]
pub fn of(document: &Value) -> Vec<Endpoint> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let hosts = |value: &Value| list(value).iter().map(|it| bare(&text(it))).collect();
    let everywhere: Vec<String> = hosts(&document["host"]);
    let backend = |it: &Value| {
        let own: Vec<String> = hosts(&it["host"]);
        Backend {
            hosts: if own.is_empty() {
                everywhere.clone()
            } else {
                own
            },
            url_pattern: pattern(&text(&it["url_pattern"])),
        }
    };
    let endpoints = list(&document["endpoints"]);
    let endpoint = |it: &Value| Endpoint {
        method: it["method"].as_str().unwrap_or("GET").to_owned(),
        path: text(&it["endpoint"]),
        backends: list(&it["backend"]).iter().map(backend).collect(),
    };
    endpoints.iter().map(endpoint).collect()
}

/// Without scheme and last slash: gateways add the one and leave out the other.
fn bare(host: &str) -> String {
    let host = host.split("://").last().unwrap_or_default();
    host.trim_end_matches('/').to_owned()
}

/// Gateways write parameters in their own ways: `/{id}`, `/{{.Id}}`.
fn pattern(text: &str) -> String {
    let parts = text.split('/').map(|part| match part.find('{') {
        Some(at) => &part[..=at],
        None => part,
    });
    parts.collect::<Vec<_>>().join("/")
}

impl Endpoint {
    /// Whether it calls a backend.
    #[must_use]
    pub fn calls(&self, backend: &BackendTotals) -> bool {
        let (host, called) = (bare(&backend.host), pattern(&backend.url_pattern));
        let is = |own: &Backend| {
            own.url_pattern == called && (host.is_empty() || own.hosts.contains(&host))
        };
        self.backends.iter().any(is)
    }
}

/// Where a search leads that names no node: to the traffic of the endpoint whose path has the text, the shortest of several.
#[must_use]
pub fn found(endpoints: &[Endpoint], text: &str) -> Option<String> {
    let text = text.trim().to_lowercase();
    let fits = |it: &&Endpoint| {
        format!("{} {}", it.method, it.path)
            .to_lowercase()
            .contains(&text)
    };
    let endpoint = endpoints
        .iter()
        .filter(fits)
        .min_by_key(|it| it.path.len())?;
    let pairs = [
        ("endpoint", endpoint.path.as_str()),
        ("method", endpoint.method.as_str()),
    ];
    Some(route::address("/traffic", &pairs))
}

/// Whether a search means nodes.
#[must_use]
pub fn means_nodes(nodes: &[Node], text: &str) -> bool {
    let filter = Filter {
        text: text.trim().to_lowercase(),
        ..Filter::default()
    };
    nodes.iter().any(|node| filter.takes(node))
}

#[cfg(test)]
mod tests {
    use super::*;
    use krakend_api::Latency;
    use serde_json::json;

    fn document() -> Value {
        json!({"version": 3, "host": ["http://all:8080"], "endpoints": [
            {"endpoint": "/orders/{id}/lines", "backend": [{"url_pattern": "/lines"}]},
            {"endpoint": "/orders/{id}", "method": "POST", "backend": [{"url_pattern": "/o/{id}", "host": ["orders:80/"]}]},
        ]})
    }

    fn backend(host: &str, url_pattern: &str) -> BackendTotals {
        BackendTotals {
            host: host.to_owned(),
            url_pattern: url_pattern.to_owned(),
            calls: 1,
            errors: 0,
            timeouts: None,
            latency: Latency::default(),
            points: Vec::new(),
        }
    }

    #[test]
    fn an_endpoint_has_its_own_backends_and_no_others() {
        let all = of(&document());
        assert!(all[0].calls(&backend("http://all:8080", "/lines")));
        assert!(!all[0].calls(&backend("http://orders:80", "/lines")));
        for (host, pattern) in [("http://orders:80", "/o/{id}"), ("", "/o/{{.Id}}")] {
            assert!(all[1].calls(&backend(host, pattern)));
            assert!(!all[0].calls(&backend(host, pattern)));
        }
    }

    #[test]
    fn a_search_finds_the_endpoint_whose_path_has_the_word() {
        let all = of(&document());
        let there = found(&all, " Orders ").expect("there is one");
        assert_eq!(there, "/traffic?endpoint=/orders/%7Bid%7D&method=POST");
        assert_eq!(
            found(&all, "get /orders/{id}/l").map(|it| it.contains("lines")),
            Some(true)
        );
        assert_eq!(found(&all, "users"), None);
    }
}
