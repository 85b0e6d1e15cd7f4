//! One team's part of a version.

use std::collections::{BTreeMap, BTreeSet};

use krakend_bundle::{
    BundleManifest, FileRef, escape_literal, for_each_file, for_each_fillable, references_in,
};
use krakend_document::{backends, endpoint_key, is_same_value, member};
use krakend_domain::backend_key;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TeamEndpoints {
    /// A literal `${` is escaped, whether or not the version has variables.
    pub endpoints: Vec<Value>,
    /// The team's specs, and the files and variables of endpoints that it has adopted. `variables`
    /// is set if a node must fill anything in.
    pub manifest: BundleManifest,
}

impl TeamEndpoints {
    /// Takes endpoints out of a version, with what they need of its manifest.
    pub(crate) fn from_version(endpoints: Vec<Value>, of_version: &BundleManifest) -> Self {
        let mut list = Value::Array(endpoints);
        if of_version.variables.is_none() {
            escape_references(&mut list);
        }
        let mut manifest = BundleManifest::default();
        for_each_fillable(&mut list, "", &mut |text, _| {
            let variables = manifest.variables.get_or_insert_default();
            for reference in references_in(text.as_str().unwrap_or_default()) {
                let defaults = of_version.variables.as_ref();
                if let Some(default) = defaults.and_then(|defaults| defaults.get(reference.name)) {
                    variables.insert(reference.name.into(), default.clone());
                }
            }
        });
        for_each_file(&mut list, &mut |path, _| {
            if let Some(file) = of_version.files.get(path) {
                manifest.files.insert(path.clone(), file.clone());
            }
        });
        let Value::Array(endpoints) = list else {
            return Self::default();
        };
        Self {
            endpoints,
            manifest,
        }
    }

    pub fn specs(&self) -> &BTreeMap<String, FileRef> {
        &self.manifest.specs
    }

    /// Whether both have the same endpoints, in any order.
    pub fn has_same_endpoints(&self, other: &Self) -> bool {
        let by_route = |part: &'_ Self| -> BTreeMap<_, _> {
            let endpoints = part.endpoints.iter().enumerate();
            endpoints
                .map(|(index, endpoint)| (endpoint_key(endpoint), index))
                .collect()
        };
        let others = by_route(other);
        self.endpoints.len() == other.endpoints.len()
            && by_route(self).iter().all(|(route, index)| {
                others.get(route).is_some_and(|other_index| {
                    is_same_value(&self.endpoints[*index], &other.endpoints[*other_index])
                })
            })
    }

    pub fn backend_keys(&self) -> BTreeSet<String> {
        let all = self.endpoints.iter().flat_map(backends);
        let patterns = all.filter_map(|backend| member(backend, "url_pattern")?.as_str());
        patterns.map(backend_key).collect()
    }
}

/// Prepares a literal value for a document in which nodes fill in references.
pub(crate) fn escape_references(value: &mut Value) {
    for_each_fillable(value, "", &mut |text, _| {
        *text = escape_literal(text.as_str().unwrap_or_default()).into();
    });
}
