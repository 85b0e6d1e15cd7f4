//! The request attributes of metrics and spans, with the names that krakend-otel uses.

use std::collections::BTreeMap;

use http::header::{HOST, HeaderMap, HeaderName, TRANSFER_ENCODING};
use opentelemetry::{Array, Key, KeyValue, StringValue, Value};

use super::options::StaticAttribute;
use crate::config;
use crate::features::telemetry::measure::gin_route;

pub const METHOD: &str = "http.request.method";
pub const ROUTE: &str = "http.route";
pub const STATUS: &str = "http.response.status_code";
pub const STAGE: &str = "krakend.stage";

/// Converts the configuration's static attributes, skipping those with an empty key or value.
pub fn from_config(attributes: &[StaticAttribute]) -> impl Iterator<Item = KeyValue> + '_ {
    let is_complete = |it: &&StaticAttribute| !it.key.is_empty() && !it.value.is_empty();
    let attributes = attributes.iter().filter(is_complete);
    attributes.map(|it| KeyValue::new(it.key.clone(), it.value.clone()))
}

/// Normalizes attributes into the set that identifies a series: sorted and with unique keys. The last value for a key wins.
pub fn normalize(attributes: impl IntoIterator<Item = KeyValue>) -> Vec<KeyValue> {
    let attributes = attributes.into_iter().map(|it| (it.key, it.value));
    let attributes: BTreeMap<Key, Value> = attributes.collect();
    let attributes = attributes.into_iter();
    attributes
        .map(|(key, value)| KeyValue::new(key, value))
        .collect()
}

pub fn for_endpoint(endpoint: &config::EndpointConfig) -> [KeyValue; 2] {
    [
        KeyValue::new(METHOD, endpoint.method.clone()),
        KeyValue::new(ROUTE, gin_route(&endpoint.endpoint)),
    ]
}

pub fn for_backend(
    endpoint: &config::EndpointConfig,
    backend: &config::BackendConfig,
) -> [KeyValue; 4] {
    [
        KeyValue::new(METHOD, backend.method.clone()),
        KeyValue::new(ROUTE, backend_route(backend)),
        KeyValue::new("krakend.endpoint.route", gin_route(&endpoint.endpoint)),
        KeyValue::new("krakend.endpoint.method", endpoint.method.clone()),
    ]
}

/// Formats a backend's URL pattern as krakend-otel does, with parameters in lower case.
pub fn backend_route(backend: &config::BackendConfig) -> String {
    let mut parts = backend.url_pattern.split('{');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once('}').unwrap_or((part, ""));
        text.push(':');
        text.push_str(&name.to_ascii_lowercase());
        text.push_str(rest);
    }
    text
}

/// These headers are not reported, because Go does not store them in its header map.
const EXCLUDED_HEADERS: [HeaderName; 2] = [HOST, TRANSFER_ENCODING];

/// Returns one attribute for each header that is not skipped. `kind` is `request` or `response`.
pub fn headers<'h>(
    kind: &'static str,
    headers: &'h HeaderMap,
    skipped: &'h [String],
) -> impl Iterator<Item = KeyValue> + 'h {
    let is_reported = move |name: &&HeaderName| {
        let mut skipped = skipped.iter();
        !EXCLUDED_HEADERS.contains(name)
            && !skipped.any(|it| it.eq_ignore_ascii_case(name.as_str()))
    };
    headers.keys().filter(is_reported).map(move |name| {
        let values = headers.get_all(name).iter();
        let values = values.map(|it| String::from_utf8_lossy(it.as_bytes()).into_owned());
        let values: Vec<StringValue> = values.map(StringValue::from).collect();
        KeyValue::new(
            format!("http.{kind}.header.{name}"),
            Value::Array(Array::String(values)),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_header_is_not_reported_whatever_its_case() {
        let mut all = HeaderMap::new();
        all.insert("authorization", "secret".parse().expect("a value"));
        all.insert("x-a", "1".parse().expect("a value"));
        let skipped = ["Authorization".to_owned()];
        let reported: Vec<_> = headers("request", &all, &skipped).collect();
        assert_eq!(reported.len(), 1);
        assert_eq!(reported[0].key.as_str(), "http.request.header.x-a");
    }

    #[test]
    fn of_two_attributes_with_one_name_the_last_counts() {
        let all = normalize([
            KeyValue::new("b", 1_i64),
            KeyValue::new("a", 2_i64),
            KeyValue::new("b", 3_i64),
        ]);
        assert_eq!(all, [KeyValue::new("a", 2_i64), KeyValue::new("b", 3_i64)]);
    }
}
