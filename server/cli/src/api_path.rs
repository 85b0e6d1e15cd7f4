//! Builds the paths and query strings of API requests.

use krakend_api as api;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Percent-encodes a query value.
pub(super) fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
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
