//! What a bundle records about its template, and how that changes the values that a node fills in.

use std::collections::{BTreeMap, BTreeSet};

use krakend_document::missing_protections;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::flexible::MIN_SECRET_BYTES;
use crate::node_rendering::refuse;
use crate::references::{Part, parts};
use crate::resolve::resolve_value;
use crate::{FileRef, Given, Kind, Layout, Machine, Manifest, Reference, Resolved, hide, resolve};

/// Stored as one of the bundle's sources, because nodes of release 0.1 reject a manifest with unknown members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TemplateRecord {
    /// With it, an exported directory is published as it was.
    #[serde(flatten)]
    pub layout: Layout,
    /// Whether the publisher accepted missing includes, settings and values, and protections that have no effect.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_warnings: bool,
    /// Variables printed without `quote` or `toJson`. KrakenD pastes their values into the JSON text, so `\n` is a line break.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unquoted_variables: BTreeSet<String>,
    /// The [`crate::preview_digest`] of the rendered document. A version with another one was edited after rendering.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rendered_sha256: Option<String>,
}

impl TemplateRecord {
    /// The name of the source file.
    pub const FILE: &str = ".flexible-config.json";

    /// Fills in the references of a template that was rendered once, with the result that KrakenD would render on this machine.
    ///
    /// # Errors
    /// A value is missing, or turns a protection off that the version's defaults leave on.
    pub fn resolve(
        &self,
        document: &[u8],
        manifest: &Manifest,
        machine: &dyn Machine,
    ) -> Result<Resolved, String> {
        let machine = TemplateMachine {
            record: self,
            machine,
        };
        let resolved = match machine.paste(document, manifest) {
            Some(pasted) => {
                let mut resolved = resolve_value(pasted.document, manifest, &machine)?;
                resolved.secrets.extend(pasted.secrets);
                resolved.is_rendered = true;
                resolved
            }
            None => resolve(document, manifest, &machine)?,
        };
        let parse =
            |text: &[u8]| serde_json::from_slice::<Value>(text).map_err(|it| it.to_string());
        let no_defaults = BTreeMap::new();
        let defaults = Placeholders(manifest.variables.as_ref().unwrap_or(&no_defaults));
        // A default that is not JSON matters only on nodes that use it, and they have refused above.
        if let Ok(preview) = resolve_value(parse(document)?, manifest, &defaults) {
            require_protections(&parse(&preview.document)?, &parse(&resolved.document)?)
                .map_err(|reason| hide(reason, &resolved.secrets))?;
        }
        Ok(resolved)
    }
}

/// Refuses a node's document that lacks a protection of the version's preview.
pub(crate) fn require_protections(preview: &Value, document: &Value) -> Result<(), String> {
    let lost = missing_protections(preview, document).into_iter().map(|protection| {
        format!(
            "this node's rendering lacks {protection}, which the version's preview has: set the template's variables on this node, or publish with the --var values that are meant"
        )
    });
    refuse(lost.collect())
}

/// Reads the environment as a template's `env` does.
struct TemplateMachine<'m> {
    record: &'m TemplateRecord,
    machine: &'m dyn Machine,
}

/// A document into whose text values were pasted.
struct PastedDocument {
    document: Value,
    /// Each with its reference.
    secrets: BTreeMap<String, String>,
}

impl TemplateMachine<'_> {
    /// Pastes the values that reach beyond their reference into the JSON text, as KrakenD does: `a","b` is two items of a list.
    /// `None` if there are none, or if the result is no JSON; a quote is then part of its value.
    fn paste(&self, document: &[u8], manifest: &Manifest) -> Option<PastedDocument> {
        let original = std::str::from_utf8(document).ok()?;
        let mut text = original.to_owned();
        let mut secrets = BTreeMap::new();
        let mut seen = BTreeSet::new();
        for part in parts(original) {
            let Part::Reference(reference) = part else {
                continue;
            };
            let written = reference.to_string();
            if !self.record.unquoted_variables.contains(reference.name)
                || !seen.insert(written.clone())
            {
                continue;
            }
            let Some(given) = self.value_or_default(&reference, manifest) else {
                continue;
            };
            let (pattern, alone) = match reference.kind {
                Kind::Json => (format!("\"{written}\""), given.value.clone()),
                Kind::Text | Kind::Secret => (written.clone(), format!("\"{}\"", given.value)),
            };
            let is_contained = serde_json::from_str::<Value>(&alone).is_ok()
                || (reference.kind != Kind::Json && !given.value.contains('"'));
            if !is_contained {
                text = text.replace(&pattern, &given.value.replace("${", "$${"));
                // The gateway sees the pieces between the quotes, and may log one of them.
                let pieces = given.value.split('"').filter(|_| given.is_secret);
                let pieces = pieces.filter(|it| it.len() >= MIN_SECRET_BYTES);
                secrets.extend(pieces.map(|it| (it.to_owned(), written.clone())));
            }
        }
        let document = (text != original).then(|| serde_json::from_str(&text).ok())??;
        Some(PastedDocument { document, secrets })
    }

    fn value_or_default(&self, reference: &Reference<'_>, manifest: &Manifest) -> Option<Given> {
        let is_empty = || self.machine.environment(reference.name).is_some();
        self.machine.value(reference).ok()?.or_else(|| {
            let default = manifest.variables.as_ref()?.get(reference.name)?;
            (!is_empty()).then(|| Given {
                value: default.clone(),
                is_secret: false,
            })
        })
    }
}

impl Machine for TemplateMachine<'_> {
    fn value(&self, reference: &Reference<'_>) -> Result<Option<Given>, String> {
        let environment = self.machine.environment(reference.name);
        let Some(mut given) = self.machine.value(reference)? else {
            let is_empty = environment.is_some_and(|it| it.is_empty());
            return Ok((is_empty && reference.kind != Kind::Secret).then(|| Given {
                value: reference.default.unwrap_or_default().to_owned(),
                is_secret: false,
            }));
        };
        if reference.kind != Kind::Json
            && self.record.unquoted_variables.contains(reference.name)
            && environment.as_ref() == Some(&given.value)
            && let Ok(unescaped) = serde_json::from_str(&format!("\"{}\"", given.value))
        {
            given.value = unescaped;
        }
        Ok(Some(given))
    }

    fn path(&self, name: &str, file: &FileRef) -> String {
        self.machine.path(name, file)
    }
}

/// Leaves the references that have no default in place.
struct Placeholders<'d>(&'d BTreeMap<String, String>);

impl Machine for Placeholders<'_> {
    fn value(&self, reference: &Reference<'_>) -> Result<Option<Given>, String> {
        let has_default = reference.default.is_some() || self.0.contains_key(reference.name);
        let value = match reference.kind {
            Kind::Text | Kind::Json if has_default => return Ok(None),
            Kind::Json => Value::from(reference.to_string()).to_string(),
            Kind::Text | Kind::Secret => reference.to_string(),
        };
        Ok(Some(Given {
            value,
            is_secret: false,
        }))
    }

    fn path(&self, name: &str, _: &FileRef) -> String {
        name.to_owned()
    }
}
