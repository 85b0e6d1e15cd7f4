//! Extracts the endpoints and their backends from a published configuration.

use serde_json::Value;

use super::json_edit::member;

/// An endpoint as a configuration document defines it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfiguredEndpoint {
    pub method: String,
    pub path: String,
    backends: Vec<ConfiguredBackend>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ConfiguredBackend {
    hosts: Vec<String>,
    url_pattern: String,
}

/// Returns all endpoints of a configuration, in document order.
#[must_use]
pub fn from_document(document: &Value) -> Vec<ConfiguredEndpoint> {
    // KrakenD reads a single value as a list of one.
    let list = |value: &Value| match value {
        Value::Array(items) => items.clone(),
        Value::Null => Vec::new(),
        single => vec![single.clone()],
    };
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let hosts = |value: &Value| {
        list(value)
            .iter()
            .map(|it| normalize_host(&text(it)))
            .collect()
    };
    let default_hosts: Vec<String> = hosts(member(document, "host"));
    let backend = |it: &Value| {
        let own: Vec<String> = hosts(member(it, "host"));
        ConfiguredBackend {
            hosts: if own.is_empty() {
                default_hosts.clone()
            } else {
                own
            },
            url_pattern: text(member(it, "url_pattern")),
        }
    };
    let endpoints = list(member(document, "endpoints"));
    let endpoint = |it: &Value| ConfiguredEndpoint {
        method: member(it, "method")
            .as_str()
            .unwrap_or("GET")
            .to_uppercase(),
        path: text(member(it, "endpoint")),
        backends: list(member(it, "backend")).iter().map(backend).collect(),
    };
    endpoints.iter().map(endpoint).collect()
}

/// Strips the scheme and trailing slashes, because gateways add a missing scheme and drop the slash.
fn normalize_host(host: &str) -> String {
    let host = host.split("://").last().unwrap_or_default();
    host.trim_end_matches('/').to_owned()
}

impl ConfiguredEndpoint {
    /// The host and path of each backend call, such as `orders:8080/orders/{id}`.
    pub fn backend_addresses(&self) -> impl Iterator<Item = String> {
        self.backends.iter().flat_map(|it| {
            it.hosts
                .iter()
                .map(|host| format!("{host}{}", it.url_pattern))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn document() -> Value {
        json!({"version": 3, "host": ["http://all:8080"], "endpoints": [
            {"endpoint": "/orders/{id}/lines", "backend": [{"url_pattern": "/lines"}]},
            {"endpoint": "/orders/{id}", "method": "POST", "backend": [{"url_pattern": "/o/{id}", "host": ["orders:80/"]}]},
        ]})
    }

    #[test]
    fn an_endpoint_has_its_own_backends_and_no_others() {
        let all = from_document(&document());
        let addresses = |index: usize| Vec::from_iter(all[index].backend_addresses());
        assert_eq!(addresses(0), ["all:8080/lines"]);
        assert_eq!(addresses(1), ["orders:80/o/{id}"]);
    }
}
