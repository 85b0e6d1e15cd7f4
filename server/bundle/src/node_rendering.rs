//! Renders a bundle's template on a node, with that node's variables, and verifies the result against the version's preview.

use std::collections::{BTreeMap, BTreeSet};

use krakend_template::{RenderOptions, Variable};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::files::{FileSource, StoredSources};
use crate::references::{escape_values, is_name};
use crate::resolve::{MAX_TOLD, resolve_value};
use crate::template_record::require_protections;
use crate::{
    FileRef, Flexible, KEY, Kind, Layout, Machine, Manifest, Reference, Resolved,
    is_secret_variable,
};

/// The part of a manifest that tells nodes to render the bundle's sources. Nodes of release 0.1 reject a manifest that has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeRendering {
    pub layout: Layout,
    /// Variables that must be set if the rendering reads them. Any other renders as empty text, as in KrakenD.
    pub required: BTreeSet<String>,
    /// Whether a `${NAME}` in the rendered text is filled in.
    pub fills_references: bool,
    /// Whether the publisher accepted missing includes, settings and values.
    pub allows_gaps: bool,
    /// See [`preview_digest`].
    pub preview_sha256: String,
}

/// The digest of a document without its manifest, whatever its layout. It reveals an edited preview, which nodes would ignore.
pub fn preview_digest(document: &Value) -> String {
    let mut preview = document.clone();
    if let Some(members) = preview.as_object_mut() {
        members.shift_remove(KEY);
    }
    preview.sort_all_objects();
    FileRef::of(preview.to_string().as_bytes()).sha256
}

impl NodeRendering {
    /// Renders `sources`, which are those of the version with this `preview` and `manifest`.
    ///
    /// # Errors
    /// Why this node must not serve the result, one reason a line and without secrets.
    pub fn render(
        &self,
        preview: &[u8],
        manifest: &Manifest,
        sources: &StoredSources,
        machine: &dyn Machine,
    ) -> Result<Resolved, String> {
        let main = sources.read_text(&self.layout.main);
        let main = main.map_err(|error| format!("cannot read {}: {error}", self.layout.main))?;
        let flexible = Flexible::load(&self.layout, &main, sources).map_err(|it| it.to_string())?;
        let mut problems = BTreeSet::new();
        let mut values = BTreeSet::new();
        let mut variables = |name: &str| {
            let variable = self
                .variable(name, manifest, machine)
                .unwrap_or_else(|problem| {
                    problems.insert(problem);
                    Variable::Plain(String::new())
                });
            if let Variable::Plain(value) | Variable::Secret(value) = &variable {
                values.insert(value.clone());
            }
            variable
        };
        let rendered = flexible.render(sources, &mut variables, &RenderOptions::default());
        // A missing variable explains whatever else went wrong.
        refuse(problems.into_iter().collect())?;
        let rendered = rendered.map_err(|error| error.to_string())?;
        let references = rendered.secrets.iter();
        let references =
            references.map(|(value, name)| (value.clone(), format!("${{secret:{name}}}")));
        let secrets: BTreeMap<String, String> = references.collect();
        let hide = |text: String| hide(text, &secrets);
        if !self.allows_gaps {
            refuse(rendered.gaps.iter().map(ToString::to_string).collect()).map_err(hide)?;
        }
        let mut document = self
            .layout
            .format()
            .parse(&rendered.text)
            .map_err(|error| {
                hide(format!(
                    "with this node's variables, the rendered template is {error}"
                ))
            })?;
        let preview = serde_json::from_slice(preview).map_err(|error| error.to_string())?;
        require_protections(&preview, &document).map_err(hide)?;
        let mut manifest = manifest.clone();
        manifest.variables.take_if(|_| !self.fills_references);
        if manifest.variables.is_some() {
            let derived = secrets.keys();
            escape_values(
                &mut document,
                values.iter().chain(derived).map(String::as_str),
            );
        }
        let mut resolved = resolve_value(document, &manifest, machine).map_err(hide)?;
        resolved.secrets.extend(secrets);
        Ok(resolved)
    }

    fn variable(
        &self,
        name: &str,
        manifest: &Manifest,
        machine: &dyn Machine,
    ) -> Result<Variable, String> {
        let reference = Reference {
            kind: Kind::Text,
            name,
            default: None,
        };
        // A computed name could otherwise lead out of the node's directory of secrets.
        let own = is_name(name).then(|| machine.value(&reference)).transpose();
        let own = own.map_err(|reason| format!("cannot read {name}: {reason}"))?;
        let default = manifest.variables.as_ref().and_then(|it| it.get(name));
        let is_empty = machine.environment(name).is_some_and(|it| it.is_empty());
        let is_required = self.required.contains(name);
        match (own.flatten(), default) {
            (Some(given), _) if given.is_secret => Ok(Variable::Secret(given.value)),
            (Some(given), _) => Ok(Variable::Plain(given.value)),
            // An empty secret is more likely a failed lookup than a choice.
            (None, _) if is_empty && !(is_required && is_secret_variable(name)) => {
                Ok(Variable::Plain(String::new()))
            }
            (None, Some(default)) => Ok(Variable::Plain(default.clone())),
            (None, None) if is_required => Err(format!(
                "the variable {name} is not set: add it to the node's environment, `variables` or `secrets_dir`, or, if it may be empty, publish with --var {name}="
            )),
            (None, None) => Ok(Variable::Plain(String::new())),
        }
    }
}

pub(crate) fn refuse(mut reasons: Vec<String>) -> Result<(), String> {
    reasons.truncate(MAX_TOLD);
    if reasons.is_empty() {
        Ok(())
    } else {
        Err(reasons.join("\n"))
    }
}

/// Replaces each secret with its stand-in, longest first, because one may contain another.
pub fn hide(text: String, secrets: &BTreeMap<String, String>) -> String {
    let mut secrets: Vec<_> = secrets.iter().collect();
    secrets.sort_by_key(|(secret, _)| std::cmp::Reverse(secret.len()));
    let replace =
        |text: String, (secret, stand_in): (&String, &String)| text.replace(secret, stand_in);
    secrets.into_iter().fold(text, replace)
}
