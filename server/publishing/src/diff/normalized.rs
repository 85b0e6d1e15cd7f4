//! Brings a document into the form in which two versions are compared. A parsed document takes ten times its text, so this works
//! in place.

use std::{borrow::Cow, collections::BTreeMap};

use krakend_bundle::{MANIFEST_KEY, fill_in_defaults, for_each_file};
use krakend_document::{EndpointKey, endpoint_key, shorten_namespaces};
use krakend_gateway::coerce_like_krakend;
use serde_json::{Map, Value};

/// Keys that change no response.
const COSMETIC_KEYS: [&str; 5] = ["@", "$schema", "name", "telemetry/", "documentation/"];

/// A document with short namespaces, and with the digests of its bundled files in place of their paths.
pub struct NormalizedDocument {
    /// The document without its endpoints.
    pub(super) root: Value,
    pub(super) endpoints: BTreeMap<EndpointKey, Value>,
    /// Whether nodes render the template themselves, so that this document is only a preview.
    pub(super) is_preview: bool,
}

impl NormalizedDocument {
    /// The document of a node that sets no variable itself, so that a changed value shows.
    pub fn with_defaults(mut root: Value) -> Self {
        fill_in_defaults(&mut root);
        Self::new(root)
    }

    pub fn new(mut root: Value) -> Self {
        if let Cow::Owned(coerced) = coerce_like_krakend(&root) {
            root = coerced;
        }
        shorten_namespaces(&mut root);
        let manifest = root[MANIFEST_KEY].clone();
        for_each_file(&mut root, &mut |path, _| {
            *path = match manifest["files"][path.as_str()]["sha256"].as_str() {
                Some(digest) => digest.into(),
                // An unbundled file can differ on each node, so treat it like a variable.
                None => format!("${{FILE}}{path}"),
            };
        });
        remove_keys(&mut root, &COSMETIC_KEYS);
        let members = root.as_object_mut();
        let endpoints = match members.and_then(|members| members.shift_remove("endpoints")) {
            Some(Value::Array(listed)) => listed.into_iter().filter_map(with_key).collect(),
            _ => BTreeMap::new(),
        };
        Self {
            root,
            endpoints,
            is_preview: !manifest["render"].is_null(),
        }
    }
}

fn with_key(mut endpoint: Value) -> Option<(EndpointKey, Value)> {
    endpoint["endpoint"].as_str()?;
    let (path, method) = endpoint_key(&endpoint);
    endpoint["endpoint"] = path.as_str().into();
    endpoint["method"] = method.as_str().into();
    Some(((path, method), endpoint))
}

/// Removes the keys that start with one of `prefixes` from the root, endpoints, backends and their `extra_config`.
pub(super) fn remove_keys(level: &mut Value, prefixes: &[&str]) {
    match level {
        Value::Array(levels) => {
            for level in levels {
                remove_keys(level, prefixes);
            }
        }
        Value::Object(members) => members.retain(|key, value| {
            if matches!(key.as_str(), "endpoints" | "backend" | "extra_config") {
                remove_keys(value, prefixes);
            }
            let is_empty = key == "extra_config" && value.as_object().is_some_and(Map::is_empty);
            !is_empty && !prefixes.iter().any(|prefix| key.starts_with(prefix))
        }),
        _ => {}
    }
}
