//! Reads the document that a team submits: its endpoints, and a manifest with specs and variables.

use std::collections::BTreeMap;

use krakend_bundle::{
    BundleManifest, MANIFEST_KEY, ReferenceKind, child_pointer, fill_in_some, for_each_fillable,
};
use krakend_document::is_same_value;
use serde_json::Value;

use crate::unique_keys::UniqueKeys;
use crate::{Composition, TeamEndpoints, Violation};

/// Variables are filled in here, so that the grant is checked against real hosts. Only references to
/// secrets reach the nodes.
pub fn read_submitted(
    document: &[u8],
    serving: &Composition,
) -> Result<TeamEndpoints, Vec<Violation>> {
    let malformed = |pointer: &str, message: String| vec![Violation::new(pointer, message)];
    let document = document.strip_prefix(b"\xef\xbb\xbf").unwrap_or(document);
    let parsed = serde_json::from_slice::<UniqueKeys>(document)
        .and_then(|_| serde_json::from_slice::<Value>(document));
    let mut root = parsed.map_err(|error| malformed("", error.to_string()))?;
    let Some(Value::Array(endpoints)) = root.get_mut("endpoints").map(Value::take) else {
        let message = "a team publishes {\"endpoints\": [...]}; an empty list removes them all";
        return Err(malformed("", message.into()));
    };
    let manifest = root.get(MANIFEST_KEY).map(BundleManifest::from_member);
    let manifest = manifest
        .transpose()
        .map_err(|error| malformed("/@bundle", error.to_string()))?
        .unwrap_or_default();
    let mut violations = check_root(&root, serving);
    if manifest.render.is_some() {
        let message = "nodes render no team's template: pass its variables with --var";
        violations.push(Violation::new("/@bundle", message));
    }
    let mut list = Value::Array(endpoints);
    let no_values = BTreeMap::new();
    let values = manifest.variables.as_ref().unwrap_or(&no_values);
    fill_in_variables(&mut list, values, &mut violations);
    if !violations.is_empty() {
        return Err(violations);
    }
    let mut needs_filling = manifest.variables.is_some() && !manifest.specs.is_empty();
    for_each_fillable(&mut list, "", &mut |_, _| needs_filling = true);
    let Value::Array(endpoints) = list else {
        return Ok(TeamEndpoints::default());
    };
    Ok(TeamEndpoints {
        endpoints,
        manifest: BundleManifest {
            specs: manifest.specs,
            variables: needs_filling.then(BTreeMap::new),
            ..BundleManifest::default()
        },
    })
}

/// One endpoint as [`read_submitted`] fills it in.
pub fn with_variables(endpoint: &Value, values: &BTreeMap<String, String>) -> Value {
    let mut list = Value::Array(vec![endpoint.clone()]);
    fill_in_variables(&mut list, values, &mut Vec::new());
    list[0].take()
}

fn check_root(root: &Value, serving: &Composition) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (key, value) in root.as_object().into_iter().flatten() {
        let message = match (key.as_str(), serving.setting(key)) {
            ("endpoints" | "$schema", _) => continue,
            ("@accepted_findings", _) => {
                "only the platform can accept a finding: ask it to list yours in its file".into()
            }
            _ if key.starts_with('@') => continue,
            ("version", Some(own)) if is_same_value(own, value) => continue,
            ("version", Some(own)) => {
                format!("the fleet's syntax is version {own}: write the endpoints for that")
            }
            _ => format!(
                "{key:?} is a root setting, which belongs to the platform: remove it, or move it into your endpoints"
            ),
        };
        violations.push(Violation::new(&child_pointer("", key), message));
    }
    violations
}

fn fill_in_variables(
    endpoints: &mut Value,
    values: &BTreeMap<String, String>,
    violations: &mut Vec<Violation>,
) {
    for_each_fillable(endpoints, "/endpoints", &mut |text, pointer| {
        let filled = fill_in_some(text.as_str().unwrap_or_default(), |reference| {
            let name = reference.name;
            let value = values.get(name).map(String::as_str).or(reference.default);
            let message = match (reference.kind, value) {
                (ReferenceKind::Secret, _) => return None,
                (ReferenceKind::Text, Some(value)) => return Some(value.into()),
                (ReferenceKind::Text, None) => format!(
                    "{reference} has no value, and a team reads no variables of the nodes: add {name} to the fleet's variables"
                ),
                (ReferenceKind::Json, _) => {
                    format!("{reference} could bring any setting: write the value out")
                }
            };
            violations.push(Violation::new(pointer, message));
            None
        });
        *text = filled.into();
    });
}
