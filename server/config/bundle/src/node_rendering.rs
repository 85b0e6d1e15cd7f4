//! Renders a bundle's template on a node, with that node's variables, and verifies the result against the version's preview.

use std::collections::{BTreeMap, BTreeSet};

use krakend_template::{RenderOptions, TemplateVariable};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::files::{FileSource, StoredSources};
use crate::references::{escape_values, is_valid_name};
use crate::resolve::{MAX_REPORTED_PROBLEMS, resolve_value};
use crate::template_record::require_protections;
use crate::{
    BundleManifest, FileRef, FlexibleConfig, MANIFEST_KEY, NodeEnvironment, ReferenceKind,
    ResolveError, ResolvedDocument, TemplateLayout, VariableReference, is_secret_variable,
};

/// The part of a manifest that tells nodes to render the bundle's sources. Nodes of release 0.1 reject a manifest that has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeRendering {
    pub layout: TemplateLayout,
    /// Variables that must be set if the rendering reads them. Any other renders as empty text, as in KrakenD.
    pub required: BTreeSet<String>,
    /// Whether a `${NAME}` in the rendered text is filled in.
    pub fills_references: bool,
    /// Whether the publisher accepted missing includes, settings and values.
    pub allows_gaps: bool,
    /// The digest of the preview at publication; see [`preview_digest`].
    pub preview_sha256: String,
}

/// The digest of a document without its manifest, independent of formatting and key order. It detects edits to a preview, which
/// nodes would ignore.
pub fn preview_digest(document: &Value) -> String {
    let mut preview = document.clone();
    if let Some(members) = preview.as_object_mut() {
        members.shift_remove(MANIFEST_KEY);
    }
    preview.sort_all_objects();
    FileRef::from_content(preview.to_string().as_bytes()).sha256
}

impl NodeRendering {
    /// Renders `sources`, which belong to the version with this `preview` and `manifest`.
    ///
    /// # Errors
    /// This node must not serve the result. The error lists one reason per line, with secrets redacted.
    pub fn render(
        &self,
        preview: &[u8],
        manifest: &BundleManifest,
        sources: &StoredSources,
        node: &dyn NodeEnvironment,
    ) -> Result<ResolvedDocument, ResolveError> {
        let main = sources.read_text(&self.layout.main);
        let main = main.map_err(|error| ResolveError::UnreadableTemplate {
            file: self.layout.main.clone(),
            reason: error.to_string(),
        })?;
        let flexible = FlexibleConfig::load(&self.layout, &main, sources)?;
        let mut problems = BTreeSet::new();
        let mut values = BTreeSet::new();
        let mut variables = |name: &str| {
            let variable = self
                .variable(name, manifest, node)
                .unwrap_or_else(|problem| {
                    problems.insert(problem);
                    TemplateVariable::Plain(String::new())
                });
            if let TemplateVariable::Plain(value) | TemplateVariable::Secret(value) = &variable {
                values.insert(value.clone());
            }
            variable
        };
        let rendered = flexible.render(sources, &mut variables, &RenderOptions::default());
        // Report missing variables first, because they are the likely cause of any other error.
        reject_if_any(
            problems.into_iter().collect(),
            ResolveError::UnusableVariables,
        )?;
        let rendered = rendered?;
        let references = rendered.secrets.iter();
        let references =
            references.map(|(value, name)| (value.clone(), format!("${{secret:{name}}}")));
        let secrets: BTreeMap<String, String> = references.collect();
        let redact = |error: ResolveError| error.redacted(&secrets);
        if !self.allows_gaps {
            let missing = rendered.missing_inputs.iter().map(ToString::to_string);
            reject_if_any(missing.collect(), ResolveError::MissingInputs).map_err(redact)?;
        }
        let mut document = self
            .layout
            .format()
            .parse(&rendered.text)
            .map_err(|error| {
                redact(ResolveError::InvalidRendering(format!(
                    "with this node's variables, the rendered template is {error}"
                )))
            })?;
        let preview = serde_json::from_slice(preview)?;
        require_protections(&preview, &document).map_err(redact)?;
        let mut manifest = manifest.clone();
        manifest.variables.take_if(|_| !self.fills_references);
        if manifest.variables.is_some() {
            let derived = secrets.keys();
            escape_values(
                &mut document,
                values.iter().chain(derived).map(String::as_str),
            );
        }
        let mut resolved = resolve_value(document, &manifest, node).map_err(redact)?;
        resolved.secrets.extend(secrets);
        Ok(resolved)
    }

    fn variable(
        &self,
        name: &str,
        manifest: &BundleManifest,
        node: &dyn NodeEnvironment,
    ) -> Result<TemplateVariable, String> {
        let reference = VariableReference {
            kind: ReferenceKind::Text,
            name,
            default: None,
        };
        // Validate the name, because a computed one could otherwise escape the node's secrets directory.
        let node_value = is_valid_name(name)
            .then(|| node.value(&reference))
            .transpose();
        let node_value = node_value.map_err(|reason| format!("cannot read {name}: {reason}"))?;
        let default = manifest.variables.as_ref().and_then(|it| it.get(name));
        let is_empty = node.environment(name).is_some_and(|it| it.is_empty());
        let is_required = self.required.contains(name);
        match (node_value.flatten(), default) {
            (Some(variable), _) if variable.is_secret => {
                Ok(TemplateVariable::Secret(variable.value))
            }
            (Some(variable), _) => Ok(TemplateVariable::Plain(variable.value)),
            // An empty secret is more likely a failed lookup than a choice.
            (None, _) if is_empty && !(is_required && is_secret_variable(name)) => {
                Ok(TemplateVariable::Plain(String::new()))
            }
            (None, Some(default)) => Ok(TemplateVariable::Plain(default.clone())),
            (None, None) if is_required => Err(format!(
                "the variable {name} is not set: add it to the node's environment, `variables` or `secrets_dir`, or, if it may be empty, publish with --var {name}="
            )),
            (None, None) => Ok(TemplateVariable::Plain(String::new())),
        }
    }
}

pub(crate) fn reject_if_any(
    mut reasons: Vec<String>,
    to_error: fn(String) -> ResolveError,
) -> Result<(), ResolveError> {
    reasons.truncate(MAX_REPORTED_PROBLEMS);
    if reasons.is_empty() {
        Ok(())
    } else {
        Err(to_error(reasons.join("\n")))
    }
}

/// Substitutes each secret with its replacement, longest first, because one secret may contain another.
pub fn redact_secrets(text: String, secrets: &BTreeMap<String, String>) -> String {
    let mut secrets: Vec<_> = secrets.iter().collect();
    secrets.sort_by_key(|(secret, _)| std::cmp::Reverse(secret.len()));
    let replace =
        |text: String, (secret, replacement): (&String, &String)| text.replace(secret, replacement);
    secrets.into_iter().fold(text, replace)
}
