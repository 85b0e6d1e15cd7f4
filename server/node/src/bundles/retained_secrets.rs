//! Lets a version keep the secrets that its unchanged parts are serving with, so that a file that
//! has gone missing fails only those who change what uses it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use krakend_bundle::MANIFEST_KEY;
use serde_json::Value;

/// Values of `${secret:NAME}`, by name.
#[derive(Clone, Default)]
pub struct RetainedSecrets(pub BTreeMap<String, String>);

impl fmt::Debug for RetainedSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl RetainedSecrets {
    /// Those of the `served` document's secrets that no new or changed part of `next` refers to.
    pub fn between(served: &[u8], values: &BTreeMap<String, String>, next: &[u8]) -> Self {
        let served = parts(served);
        let changed = Vec::from_iter(
            parts(next)
                .into_iter()
                .filter(|part| !served.contains(part)),
        );
        let mut retained = values.clone();
        retained.retain(|name, _| {
            let reference = format!("${{secret:{name}}}");
            !changed.iter().any(|part| part.contains(&reference))
        });
        Self(retained)
    }
}

/// The text of each endpoint, and of each other member of the root.
fn parts(document: &[u8]) -> BTreeSet<String> {
    let Ok(Value::Object(root)) = serde_json::from_slice(document) else {
        return BTreeSet::from([String::from_utf8_lossy(document).into_owned()]);
    };
    let mut parts = BTreeSet::new();
    for (name, value) in root {
        match (name.as_str(), value) {
            (MANIFEST_KEY, _) => {}
            ("endpoints", Value::Array(endpoints)) => {
                parts.extend(endpoints.iter().map(Value::to_string))
            }
            (_, value) => parts.extend([format!("{name}:{value}")]),
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_secret_is_retained_only_while_what_uses_it_is_unchanged() {
        let document = |endpoints: &[(&str, &str)]| {
            let endpoints = endpoints
                .iter()
                .map(|(path, key)| json!({ "endpoint": path, "key": key }));
            json!({ "endpoints": Value::from_iter(endpoints) }).to_string()
        };
        let orders = ("/orders", "Bearer ${secret:ORDERS}");
        let served = document(&[orders, ("/users", "")]);
        let values = BTreeMap::from([("ORDERS".to_owned(), "s3cret".to_owned())]);
        let retains = |next: &[(&str, &str)]| {
            let retained =
                RetainedSecrets::between(served.as_bytes(), &values, document(next).as_bytes());
            assert!(!format!("{retained:?}").contains("s3cret"));
            retained.0.contains_key("ORDERS")
        };
        assert!(retains(&[("/users/{id}", ""), orders]));
        assert!(!retains(&[("/orders/{id}", orders.1)]));
        assert!(!retains(&[orders, ("/users", orders.1)]));
    }
}
