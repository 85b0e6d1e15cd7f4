//! Selects the backends of one endpoint. Statistics count calls by backend and not by endpoint, so
//! only the configuration links the two.

use krakend_api as api;
use krakend_document::{backends, endpoint_key, member};
use serde_json::Value;

/// From one of these on, a host or URL pattern differs between the document and the statistics:
/// nodes fill in variables, and secrets are redacted.
const PLACEHOLDERS: [&str; 2] = ["${", "(hidden secret)"];

/// Removes the rows of the backends that `document` does not give to the endpoint.
pub fn retain(
    rows: &mut Vec<api::BackendTotals>,
    document: &Value,
    path: &str,
    method: Option<&str>,
) {
    let endpoints = member(document, "endpoints").and_then(Value::as_array);
    let selected = endpoints.into_iter().flatten().filter(|endpoint| {
        let (own_path, own_method) = endpoint_key(endpoint);
        own_path == path && method.is_none_or(|method| method.eq_ignore_ascii_case(&own_method))
    });
    let own_backends: Vec<&Value> = selected.flat_map(backends).collect();
    rows.retain(|row| {
        let mut candidates = own_backends.iter();
        candidates.any(|backend| has_pattern(backend, row) && has_host(backend, document, row))
    });
}

fn has_pattern(backend: &Value, row: &api::BackendTotals) -> bool {
    let pattern = member(backend, "url_pattern").and_then(Value::as_str);
    may_be_equal(
        pattern.unwrap_or_default().trim_start_matches('/'),
        row.url_pattern.trim_start_matches('/'),
    )
}

fn has_host(backend: &Value, document: &Value, row: &api::BackendTotals) -> bool {
    // A real KrakenD may report no host, and service discovery yields hosts that no document names.
    let discovery = member(backend, "sd").and_then(Value::as_str);
    if row.host.is_empty() || discovery.is_some_and(|name| name.starts_with("dns")) {
        return true;
    }
    let mut hosts = hosts_of(backend);
    if hosts.is_empty() {
        hosts = hosts_of(document);
    }
    let mut hosts = hosts.into_iter();
    hosts.any(|host| may_be_equal(authority(host), authority(&row.host)))
}

fn hosts_of(owner: &Value) -> Vec<&str> {
    match member(owner, "host") {
        Some(Value::Array(hosts)) => hosts.iter().filter_map(Value::as_str).collect(),
        Some(Value::String(host)) => vec![host],
        _ => Vec::new(),
    }
}

fn authority(host: &str) -> &str {
    let rest = host.split_once("://").map_or(host, |(_, rest)| rest);
    rest.trim_end_matches('/')
}

fn may_be_equal(configured: &str, reported: &str) -> bool {
    let starts = [configured, reported]
        .into_iter()
        .flat_map(|text| PLACEHOLDERS.map(|placeholder| text.find(placeholder)));
    match starts.flatten().min() {
        Some(end) => configured.get(..end) == reported.get(..end),
        None => configured == reported,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_backends_of_the_endpoint_remain() {
        let document = json!({"host": ["a:80/"], "endpoints": [
            {"endpoint": "/x", "backend": [{"url_pattern": "read"}]},
            {"endpoint": "/x", "method": "post", "backend": [{"url_pattern": "/write?key=k", "host": ["${HOST}"]}]},
            {"endpoint": "/y", "backend": [{"url_pattern": "/read", "host": ["http://b"]}]},
        ]});
        let remaining = |path, method| {
            let rows = [
                ["http://a:80", "/read"],
                ["http://b", "/read"],
                ["http://c", "/write?key=(hidden secret)"],
            ];
            let rows = rows.map(|[host, pattern]| {
                json!({"host": host, "url_pattern": pattern, "calls": 1, "errors": 0, "latency": api::Latency::default()})
            });
            let mut rows = serde_json::from_value(json!(rows)).expect("rows");
            retain(&mut rows, &document, path, method);
            Vec::from_iter(rows.into_iter().map(|row| row.host))
        };
        assert_eq!(remaining("/x", None), ["http://a:80", "http://c"]);
        assert_eq!(remaining("/x", Some("POST")), ["http://c"]);
        assert_eq!(remaining("/y", None), ["http://b"]);
        assert!(remaining("/removed", None).is_empty());
    }
}
