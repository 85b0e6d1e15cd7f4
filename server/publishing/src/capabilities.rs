//! Finds the capabilities that a node needs to serve a document.

use std::collections::BTreeSet;

use krakend_bundle::MANIFEST_KEY;
use krakend_document::{SyntaxVersion, for_each_namespace, is_fleet_wide};
use krakend_domain::NodeCapability;
use krakend_gateway::ip_filter_plugin;
use serde_json::Value;

const MAX_PARAMETERS_OF_OLDER_NODES: usize = 25;

/// The capabilities that a node needs to serve this document. Parses it, which takes long for a large one.
pub fn required_capabilities(document: &[u8]) -> BTreeSet<NodeCapability> {
    let document: Value = serde_json::from_slice(document).unwrap_or_default();
    let mut required = BTreeSet::new();
    if SyntaxVersion::from_document(&document) == Some(SyntaxVersion::V4) {
        required.insert(NodeCapability::Syntax4);
    }
    if document[MANIFEST_KEY]["render"].is_object() {
        required.insert(NodeCapability::Templates);
    }
    for_each_namespace(&document, &mut |name, options| match name {
        "backend/graphql" => drop(required.insert(NodeCapability::GraphQl)),
        "modifier/martian" if has_key(options, "header.Id") => {
            required.insert(NodeCapability::MartianHeaderId);
        }
        "websocket" if options["enable_direct_communication"] == true => {
            required.insert(NodeCapability::WebSockets);
        }
        "modifier/response-headers" => drop(required.insert(NodeCapability::ResponseHeaders)),
        "krakend-node/failover" => drop(required.insert(NodeCapability::Failover)),
        "krakend-node/balancing" => drop(required.insert(NodeCapability::Balancing)),
        "krakend-node/concurrency" => drop(required.insert(NodeCapability::ConcurrencyLimits)),
        "qos/circuit-breaker/http" => drop(required.insert(NodeCapability::HttpBreaker)),
        "krakend-node/pass-through" => drop(required.insert(NodeCapability::PassThrough)),
        "auth/api-keys" => {
            required.insert(NodeCapability::ApiKeys);
            if has_text(options, "propagate_name") {
                required.insert(NodeCapability::KeyNames);
            }
        }
        "auth/basic" => drop(required.insert(NodeCapability::BasicAuth)),
        "krakend-node/auth" => drop(required.insert(NodeCapability::AuthAlternatives)),
        "krakend-node/forward-auth" => drop(required.insert(NodeCapability::ForwardAuth)),
        "krakend-node/ip-filter" => drop(required.insert(NodeCapability::IpFilter)),
        "plugin/http-server" | "plugin/req-resp-modifier"
            if ip_filter_plugin(options).is_some() =>
        {
            required.insert(NodeCapability::IpFilterPlugin);
        }
        "telemetry/logging" if has_text(options, "access_log_format") => {
            required.insert(NodeCapability::AccessLogFormats);
        }
        _ if is_fleet_wide(name) => {
            required.insert(NodeCapability::SharedLimits);
        }
        _ => {}
    });
    let endpoints = document["endpoints"].as_array().into_iter().flatten();
    for path in endpoints.filter_map(|endpoint| endpoint["endpoint"].as_str()) {
        if path.ends_with("/*") || path == krakend_gateway::CATCH_ALL {
            required.insert(NodeCapability::Wildcards);
        }
        if path.matches(['{', ':', '*']).count() > MAX_PARAMETERS_OF_OLDER_NODES {
            required.insert(NodeCapability::ManyParameters);
        }
    }
    required
}

fn has_text(options: &Value, key: &str) -> bool {
    options[key].as_str().is_some_and(|text| !text.is_empty())
}

fn has_key(value: &Value, key: &str) -> bool {
    match value {
        Value::Object(members) => members.iter().any(|it| it.0 == key || has_key(it.1, key)),
        Value::Array(items) => items.iter().any(|item| has_key(item, key)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_new_feature_is_found_and_an_ordinary_document_needs_none() {
        let extra = json!({
            "github.com/devopsfaith/krakend/transport/http/client/graphql": {},
            "modifier/martian": {"fifo.Group": {"modifiers": [{"header.Id": {}}]}},
            "websocket": {"enable_direct_communication": true},
            "modifier/response-headers": {},
            "krakend-node/failover": {},
            "krakend-node/pass-through": {},
            "krakend-node/balancing": {},
            "krakend-node/concurrency": {},
            "qos/circuit-breaker/http": {},
            "auth/api-keys": {"propagate_name": "X-Customer"},
            "auth/basic": {},
            "krakend-node/auth": {},
            "krakend-node/forward-auth": {},
            "krakend-node/ip-filter": {},
            "plugin/http-server": {"name": ["ip-filter"]},
            "telemetry/logging": {"access_log_format": "json"},
            "qos/ratelimit/tiered": {},
        });
        let all = json!({"version": "4", MANIFEST_KEY: {"render": {}}, "endpoints": [{"endpoint": "/{a}".repeat(26) + "/*", "backend": [{"extra_config": extra}]}]});
        let mut required = required_capabilities(all.to_string().as_bytes());
        // A request needs this one, and no document does.
        assert!(required.insert(NodeCapability::Trials));
        assert_eq!(required, NodeCapability::ALL.into());
        let ordinary = json!({"version": 3, "name": "header.Id", MANIFEST_KEY: {"sources": {}}});
        assert!(required_capabilities(ordinary.to_string().as_bytes()).is_empty());
    }
}
