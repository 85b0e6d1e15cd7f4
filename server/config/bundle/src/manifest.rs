//! The bundle manifest, which lists the files and variables that belong to a document.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::{NodeRendering, TemplateRecord, for_each_file};

/// The name of the document member that holds the manifest.
pub const MANIFEST_KEY: &str = "@bundle";
/// A composed version has a team's specs below this directory.
pub const TEAM_SPECS_DIR: &str = "specs/@teams/";
/// Limit on the total size of all files in a bundle.
pub const MAX_BUNDLE_BYTES: u64 = 16 << 20;
const MAX_FILES: usize = 4_096;

/// Identifies a file's content by its digest and size.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileRef {
    /// The digest in lower-case hexadecimal.
    pub sha256: String,
    pub bytes: u64,
}

impl FileRef {
    pub fn from_content(content: &[u8]) -> Self {
        let digest = Sha256::digest(content);
        Self {
            sha256: hex::encode(digest),
            bytes: content.len() as u64,
        }
    }
}

/// The `@bundle` member of a document: its files, specs, template sources and variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BundleManifest {
    /// The files that the document refers to, keyed by the path as written in it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, FileRef>,
    /// Test requests, each with its expected response.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub specs: BTreeMap<String, FileRef>,
    /// The template that the document was rendered from, with its settings and partials. Without `render`, nodes need only the
    /// [`TemplateRecord`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sources: BTreeMap<String, FileRef>,
    /// Present when nodes fill in references. The values are defaults for nodes that do not set the variable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub variables: Option<BTreeMap<String, String>>,
    /// Present when each node renders the sources; the document is then a preview.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub render: Option<NodeRendering>,
}

/// A manifest that cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    #[error("`{MANIFEST_KEY}` is not as `config publish DIR` writes it: {0}")]
    Malformed(String),
    #[error(
        "the bundle has {files} files with {bytes} bytes; the limits are {MAX_FILES} and {MAX_BUNDLE_BYTES}: keep large files on the nodes"
    )]
    TooLarge { files: usize, bytes: u64 },
}

impl BundleManifest {
    /// Extracts the manifest from a document. Returns `None` for a plain document, and for input that is not a JSON object, which
    /// the gateway's check reports.
    ///
    /// # Errors
    /// The `@bundle` member is invalid.
    pub fn from_document(document: &[u8]) -> Result<Option<Self>, ManifestError> {
        #[derive(Deserialize)]
        struct DocumentRoot {
            #[serde(rename = "@bundle")]
            manifest: Option<Value>,
        }
        let text = std::str::from_utf8(document).ok();
        let root = text
            .filter(|it| it.contains(MANIFEST_KEY))
            .map(serde_json::from_str::<DocumentRoot>);
        let member = root.and_then(|root| root.ok()?.manifest);
        member.as_ref().map(Self::from_member).transpose()
    }

    /// Parses and validates the value of the `@bundle` member.
    ///
    /// # Errors
    /// The member is malformed, or the bundle exceeds a limit.
    pub fn from_member(member: &Value) -> Result<Self, ManifestError> {
        let manifest = Self::deserialize(member)
            .map_err(|error| ManifestError::Malformed(error.to_string()))?;
        let is_digest = |it: &str| {
            it.len() == 64 && it.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
        };
        if let Some((name, _)) = manifest.all_files().find(|(_, it)| !is_digest(&it.sha256)) {
            return Err(ManifestError::Malformed(format!("{name:?} has no SHA-256")));
        }
        manifest.check_size()?;
        Ok(manifest)
    }

    /// Checks the bundle against the size limits.
    ///
    /// # Errors
    /// The bundle has too many files, or too many bytes.
    pub fn check_size(&self) -> Result<(), ManifestError> {
        let bytes = self
            .all_files()
            .fold(0, |sum: u64, (_, it)| sum.saturating_add(it.bytes));
        match self.all_files().count() {
            files if files > MAX_FILES || bytes > MAX_BUNDLE_BYTES => {
                Err(ManifestError::TooLarge { files, bytes })
            }
            _ => Ok(()),
        }
    }

    /// The files that a node must fetch.
    pub fn files_for_nodes(&self) -> impl Iterator<Item = (&String, &FileRef)> {
        let is_needed = move |name: &str| self.render.is_some() || name == TemplateRecord::FILE;
        let sources = self.sources.iter().filter(move |it| is_needed(it.0));
        self.files.iter().chain(&self.specs).chain(sources)
    }

    /// The files that people read and review line by line: scripts, queries, specs and templates, but no keys or certificates.
    pub fn reviewable_files(&self, document: &Value) -> Vec<(&String, &FileRef)> {
        let mut scripts = Vec::new();
        for_each_file(&mut document.clone(), &mut |path, key| {
            if matches!(key, "sources" | "query_path") {
                scripts.push(path.clone());
            }
        });
        let scripts = self.files.iter().filter(|it| scripts.contains(it.0));
        let is_template = |name: &str| {
            [".tmpl", ".lua", ".graphql"]
                .iter()
                .any(|it| name.ends_with(it))
        };
        let templates = self.sources.iter().filter(|it| is_template(it.0));
        scripts.chain(&self.specs).chain(templates).collect()
    }

    pub fn all_files(&self) -> impl Iterator<Item = (&String, &FileRef)> {
        self.files.iter().chain(&self.specs).chain(&self.sources)
    }

    /// Appends this manifest to the document's last line, so that findings keep the line and column numbers that the author sees.
    pub fn attach(&self, document: &str) -> String {
        let body = document.trim_end().strip_suffix('}');
        let Some(body) = body.filter(|_| *self != Self::default()) else {
            return document.into();
        };
        let comma = if body.trim_end().ends_with('{') {
            ""
        } else {
            ","
        };
        // Serialising maps with string keys cannot fail.
        let manifest = serde_json::to_string(self).unwrap_or_default();
        format!("{body}{comma}\"{MANIFEST_KEY}\": {manifest}}}\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_is_found_again_and_moves_nothing_in_its_document() {
        let manifest = BundleManifest {
            files: [("a.lua".into(), FileRef::from_content(b""))].into(),
            ..BundleManifest::default()
        };
        for document in ["{\r\n  \"version\": 3\r\n}\r\n", "{ }"] {
            let attached = manifest.attach(document);
            assert!(attached.starts_with(document.trim_end().trim_end_matches('}')));
            assert_eq!(
                BundleManifest::from_document(attached.as_bytes()),
                Ok(Some(manifest.clone()))
            );
        }
        assert_eq!(BundleManifest::default().attach("{}"), "{}");
        assert_eq!(
            BundleManifest::from_document(br#"{"name": "@bundle"}"#),
            Ok(None)
        );
    }

    #[test]
    fn a_digest_that_could_be_a_path_and_a_bundle_beyond_the_limit_are_refused() {
        let parse = |sha256: &str, bytes: u64| {
            BundleManifest::from_member(
                &serde_json::json!({"files": {"a": {"sha256": sha256, "bytes": bytes}}}),
            )
            .map_err(|error| error.to_string())
        };
        assert!(parse(&"0".repeat(64), MAX_BUNDLE_BYTES).is_ok());
        assert!(parse(&"0".repeat(64), u64::MAX).is_err());
        assert!(parse(&format!("../{}", "0".repeat(61)), 1).is_err());
    }
}
