//! Reduces a document to a digest for each of its parts, so that several large versions can be compared
//! while only one is parsed at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use krakend_bundle::TEAM_SPECS_DIR;
use krakend_bundle::{MANIFEST_KEY, child_pointer};
use krakend_document::endpoint_key;
use krakend_domain::Digest;
use krakend_gateway::coerce_like_krakend;
use serde_json::Value;

use crate::document::canonical_digest;

/// The unit in which two edits can conflict.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DocumentPart {
    Endpoint {
        path: String,
        method: String,
    },
    /// A value outside the endpoints, by its JSON pointer.
    Setting(String),
    /// A file, a spec or a variable of a bundle.
    Bundled {
        label: &'static str,
        name: String,
    },
}

impl fmt::Display for DocumentPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Endpoint { path, method } => write!(f, "endpoint {method} {path}"),
            Self::Setting(pointer) => f.write_str(pointer),
            Self::Bundled { label, name } => write!(f, "{label} {name}"),
        }
    }
}

#[derive(Debug, Default)]
pub struct DocumentDigests(BTreeMap<DocumentPart, Digest>);

impl DocumentDigests {
    pub fn new(document: &[u8]) -> Self {
        let document = document.strip_prefix(b"\xef\xbb\xbf").unwrap_or(document);
        let parsed = serde_json::from_slice(document).unwrap_or_default();
        let document = coerce_like_krakend(&parsed);
        let mut digests = Self::default();
        for (key, value) in document.as_object().into_iter().flatten() {
            match key.as_str() {
                "endpoints" => digests.add_endpoints(value),
                MANIFEST_KEY => digests.add_bundle(value),
                _ => digests.add_setting(child_pointer("", key), value),
            }
        }
        digests
    }

    fn add(&mut self, part: DocumentPart, value: &Value) {
        self.0
            .insert(part, canonical_digest(value).unwrap_or_default());
    }

    fn add_endpoints(&mut self, endpoints: &Value) {
        for endpoint in endpoints.as_array().into_iter().flatten() {
            let (path, method) = endpoint_key(endpoint);
            self.add(DocumentPart::Endpoint { path, method }, endpoint);
        }
    }

    /// A template's sources are left out, because the document shows their effect.
    fn add_bundle(&mut self, manifest: &Value) {
        for (section, label) in [
            ("files", "file"),
            ("specs", "spec"),
            ("variables", "variable"),
        ] {
            for (name, value) in manifest[section].as_object().into_iter().flatten() {
                if !name.starts_with(TEAM_SPECS_DIR) {
                    let name = name.clone();
                    self.add(DocumentPart::Bundled { label, name }, value);
                }
            }
        }
    }

    fn add_setting(&mut self, pointer: String, value: &Value) {
        match value.as_object() {
            Some(members) if !members.is_empty() => {
                for (key, member) in members {
                    self.add_setting(child_pointer(&pointer, key), member);
                }
            }
            _ => self.add(DocumentPart::Setting(pointer), value),
        }
    }

    /// The parts that only one of the documents has, or that differ.
    pub fn differences(&self, other: &Self) -> BTreeSet<DocumentPart> {
        let parts = self.0.keys().chain(other.0.keys());
        parts
            .filter(|part| !self.agrees_on(other, part))
            .cloned()
            .collect()
    }

    pub fn agrees_on(&self, other: &Self, part: &DocumentPart) -> bool {
        self.0.get(part) == other.0.get(part)
    }

    /// Describes what `newer` did to a part, as in `added endpoint GET /orders`.
    pub fn describe_change(&self, newer: &Self, part: &DocumentPart) -> String {
        let verb = match (self.0.contains_key(part), newer.0.contains_key(part)) {
            (false, _) => "added",
            (_, false) => "removed",
            _ => "changed",
        };
        format!("{verb} {part}")
    }
}
