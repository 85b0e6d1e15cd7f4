//! Builds the paths and query strings of API requests.

use krakend_api as api;

/// Percent-encodes a query value.
pub(super) fn percent_encode(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' => {
                char::from(byte).to_string()
            }
            other => format!("%{other:02X}"),
        })
        .collect()
}

pub fn with_query(path: &str, pairs: &[(&str, Option<String>)]) -> String {
    let parameters = pairs.iter().filter_map(|(key, value)| {
        let value = value.as_ref()?;
        Some(format!("{key}={}", percent_encode(value)))
    });
    format!("{path}?{}", parameters.collect::<Vec<_>>().join("&"))
}

pub fn fleet_path(fleet: &str, suffix: &str) -> String {
    format!("/v1/fleets/{}{suffix}", percent_encode(fleet))
}

pub fn node_path(node: &api::Node, suffix: &str) -> String {
    format!("/v1/nodes/{}{suffix}", node.id)
}
