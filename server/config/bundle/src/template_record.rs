//! The metadata that a bundle stores about its template, and its effect on the values that a node fills in.

use std::collections::{BTreeMap, BTreeSet};

use krakend_document::missing_protections;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::flexible_config::MIN_SECRET_BYTES;
use crate::node_rendering::reject_if_any;
use crate::references::{TextSegment, parse_segments};
use crate::resolve::resolve_value;
use crate::{
    BundleManifest, FileRef, NodeEnvironment, ReferenceKind, ResolveError, ResolvedDocument,
    TemplateLayout, VariableReference, VariableValue, resolve,
};

/// Metadata about a bundle's template. It is stored as one of the bundle's sources, because nodes of release 0.1 reject a
/// manifest with unknown members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TemplateRecord {
    /// Lets an exported directory be published again with its original layout.
    #[serde(flatten)]
    pub layout: TemplateLayout,
    /// Whether the publisher accepted missing includes, settings and values, and protections that have no effect.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_warnings: bool,
    /// Variables printed without `quote` or `toJson`. KrakenD pastes their values into the JSON text, so `\n` is a line break.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unquoted_variables: BTreeSet<String>,
    /// The [`crate::preview_digest`] of the rendered document. If a version's digest differs, it was edited after rendering.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rendered_sha256: Option<String>,
    /// Set if the document was rendered once for all nodes, and other values would give another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rendered_with: Option<RenderInputs>,
}

/// The inputs, besides its files, with which a template can be rendered again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RenderInputs {
    pub values: BTreeMap<String, String>,
    /// Whether a `${NAME}` in the template's text is a reference.
    pub fills_references: bool,
}

impl TemplateRecord {
    /// The file name under which the record is stored among the bundle's sources.
    pub const FILE: &str = ".flexible-config.json";

    /// Fills in the references of a template that was rendered once, with the result that KrakenD would render on this machine.
    ///
    /// # Errors
    /// A value is missing, or turns a protection off that the version's defaults leave on.
    pub fn resolve(
        &self,
        document: &[u8],
        manifest: &BundleManifest,
        node: &dyn NodeEnvironment,
    ) -> Result<ResolvedDocument, ResolveError> {
        let node = TemplateEnvironment { record: self, node };
        let resolved = match node.interpolate(document, manifest) {
            Some(interpolated) => {
                let mut resolved = resolve_value(interpolated.document, manifest, &node)?;
                resolved.secrets.extend(interpolated.secrets);
                resolved.is_rendered = true;
                resolved
            }
            None => resolve(document, manifest, &node)?,
        };
        let parse = |text: &[u8]| serde_json::from_slice::<Value>(text);
        // A default that is not valid JSON matters only on nodes that use it, and those have already returned an error above.
        if let Some(preview) = Self::preview(document, manifest) {
            require_protections(&parse(&preview)?, &parse(&resolved.document)?)
                .map_err(|error| error.redacted(&resolved.secrets))?;
        }
        Ok(resolved)
    }

    /// The document of a template that was rendered once, with the version's defaults filled in. `None` if it has no references.
    pub fn preview(document: &[u8], manifest: &BundleManifest) -> Option<Vec<u8>> {
        let defaults = PlaceholderEnvironment(manifest.variables.as_ref()?);
        let document = serde_json::from_slice(document).ok()?;
        Some(resolve_value(document, manifest, &defaults).ok()?.document)
    }
}

/// Rejects a node's document that lacks a protection of the version's preview.
pub(crate) fn require_protections(preview: &Value, document: &Value) -> Result<(), ResolveError> {
    let lost = missing_protections(preview, document).into_iter().map(|protection| {
        format!(
            "this node's rendering lacks {protection}, which the version's preview has: set the template's variables on this node, or publish with the --var values that are meant"
        )
    });
    reject_if_any(lost.collect(), ResolveError::MissingProtections)
}

/// Reads the environment as a template's `env` does.
struct TemplateEnvironment<'m> {
    record: &'m TemplateRecord,
    node: &'m dyn NodeEnvironment,
}

/// A document whose JSON text had variable values pasted in before it was parsed.
struct InterpolatedDocument {
    document: Value,
    /// Maps each secret value to the reference that it replaced.
    secrets: BTreeMap<String, String>,
}

impl TemplateEnvironment<'_> {
    /// Pastes values that change the JSON structure around their reference directly into the text, as KrakenD does: `a","b`
    /// becomes two list items. Returns `None` if there are no such values, or if the result is not JSON; a quote then counts as
    /// part of the value.
    fn interpolate(
        &self,
        document: &[u8],
        manifest: &BundleManifest,
    ) -> Option<InterpolatedDocument> {
        let original = std::str::from_utf8(document).ok()?;
        let mut text = original.to_owned();
        let mut secrets = BTreeMap::new();
        let mut seen = BTreeSet::new();
        for part in parse_segments(original) {
            let TextSegment::VariableReference(reference) = part else {
                continue;
            };
            let reference_text = reference.to_string();
            if !self.record.unquoted_variables.contains(reference.name)
                || !seen.insert(reference_text.clone())
            {
                continue;
            }
            let Some(variable) = self.value_or_default(&reference, manifest) else {
                continue;
            };
            let (pattern, standalone_json) = match reference.kind {
                ReferenceKind::Json => (format!("\"{reference_text}\""), variable.value.clone()),
                ReferenceKind::Text | ReferenceKind::Secret => {
                    (reference_text.clone(), format!("\"{}\"", variable.value))
                }
            };
            let is_contained = serde_json::from_str::<Value>(&standalone_json).is_ok()
                || (reference.kind != ReferenceKind::Json && !variable.value.contains('"'));
            if !is_contained {
                text = text.replace(&pattern, &variable.value.replace("${", "$${"));
                // The gateway sees the pieces between the quotes, and may log one of them.
                let pieces = variable.value.split('"').filter(|_| variable.is_secret);
                let pieces = pieces.filter(|it| it.len() >= MIN_SECRET_BYTES);
                secrets.extend(pieces.map(|it| (it.to_owned(), reference_text.clone())));
            }
        }
        let document = (text != original).then(|| serde_json::from_str(&text).ok())??;
        Some(InterpolatedDocument { document, secrets })
    }

    fn value_or_default(
        &self,
        reference: &VariableReference<'_>,
        manifest: &BundleManifest,
    ) -> Option<VariableValue> {
        let is_empty = || self.node.environment(reference.name).is_some();
        self.node.value(reference).ok()?.or_else(|| {
            let default = manifest.variables.as_ref()?.get(reference.name)?;
            (!is_empty()).then(|| VariableValue {
                value: default.clone(),
                is_secret: false,
            })
        })
    }
}

impl NodeEnvironment for TemplateEnvironment<'_> {
    fn value(&self, reference: &VariableReference<'_>) -> Result<Option<VariableValue>, String> {
        let environment = self.node.environment(reference.name);
        let Some(mut variable) = self.node.value(reference)? else {
            let is_empty = environment.is_some_and(|it| it.is_empty());
            return Ok(
                (is_empty && reference.kind != ReferenceKind::Secret).then(|| VariableValue {
                    value: reference.default.unwrap_or_default().to_owned(),
                    is_secret: false,
                }),
            );
        };
        if reference.kind != ReferenceKind::Json
            && self.record.unquoted_variables.contains(reference.name)
            && environment.as_ref() == Some(&variable.value)
            && let Ok(unescaped) = serde_json::from_str(&format!("\"{}\"", variable.value))
        {
            variable.value = unescaped;
        }
        Ok(Some(variable))
    }

    fn path(&self, name: &str, file: &FileRef) -> String {
        self.node.path(name, file)
    }
}

/// Leaves the references that have no default in place.
struct PlaceholderEnvironment<'d>(&'d BTreeMap<String, String>);

impl NodeEnvironment for PlaceholderEnvironment<'_> {
    fn value(&self, reference: &VariableReference<'_>) -> Result<Option<VariableValue>, String> {
        let has_default = reference.default.is_some() || self.0.contains_key(reference.name);
        let value = match reference.kind {
            ReferenceKind::Text | ReferenceKind::Json if has_default => return Ok(None),
            ReferenceKind::Json => Value::from(reference.to_string()).to_string(),
            ReferenceKind::Text | ReferenceKind::Secret => reference.to_string(),
        };
        Ok(Some(VariableValue {
            value,
            is_secret: false,
        }))
    }

    fn path(&self, name: &str, _: &FileRef) -> String {
        name.to_owned()
    }
}
