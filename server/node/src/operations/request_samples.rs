//! Encodes the gateway's request samples for a manager, without this node's secrets.

use krakend_gateway::samples::RequestSampler;
use serde_json::Value;

/// Runs a query given as JSON, and returns the result as JSON.
pub fn search(sampler: &RequestSampler, query: &[u8]) -> serde_json::Result<Vec<u8>> {
    encode(&sampler.search(&serde_json::from_slice(query)?))
}

/// Returns the JSON that a stopping node leaves with the leader. Even without samples it shows that none were lost.
pub fn archive(sampler: &RequestSampler) -> Vec<u8> {
    encode(&sampler.archive()).unwrap_or_default()
}

pub fn encode(samples: &impl serde::Serialize) -> serde_json::Result<Vec<u8>> {
    let mut value = serde_json::to_value(samples)?;
    redact(&mut value);
    serde_json::to_vec(&value)
}

/// Endpoints, paths, hosts and errors may contain a value that was filled into the configuration on this node.
fn redact(value: &mut Value) {
    match value {
        Value::String(text) => *text = krakend_log::redact(text).into_owned(),
        Value::Array(items) => items.iter_mut().for_each(redact),
        // These two fields must stay parseable.
        Value::Object(fields) => fields
            .iter_mut()
            .filter(|it| !matches!(it.0.as_str(), "client" | "failure"))
            .for_each(|it| redact(it.1)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
