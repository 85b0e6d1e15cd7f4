//! Finds the capabilities that a node needs to serve a document.

use krakend_document::for_each_namespace;
use krakend_domain::NodeCapability;
use serde_json::Value;

/// Those of `candidates` that the document uses. Parses it, which takes long for a large one.
pub fn required_capabilities(
    document: &[u8],
    candidates: &[NodeCapability],
) -> Vec<NodeCapability> {
    let document: Value = serde_json::from_slice(document).unwrap_or_default();
    let mut required = Vec::new();
    for_each_namespace(&document, &mut |name, _| {
        for capability in candidates {
            if capability.namespace == name && !required.contains(capability) {
                required.push(*capability);
            }
        }
    });
    required
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_capability_is_required_where_its_namespace_is_used() {
        let candidates = ["krakend-node/failover", "auth/basic"].map(|namespace| NodeCapability {
            name: namespace,
            namespace,
        });
        let backend = json!({"extra_config": {"krakend-node/failover": {}}});
        let document =
            json!({"name": "auth/basic", "endpoints": [{"backend": [backend, backend]}]});
        let required = required_capabilities(document.to_string().as_bytes(), &candidates);
        assert_eq!(required, candidates[..1]);
    }
}
