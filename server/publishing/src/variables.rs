//! Gives a document the values of its fleet's variables, and leaves its other references to the nodes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use krakend_bundle::{
    BundleManifest, MANIFEST_KEY, ReferenceKind, VariableReference, for_each_fillable,
    needs_filling, references_in,
};
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};
use serde_json::{Value, value::RawValue};

pub struct FilledDocument {
    pub body: Bytes,
    pub warnings: ConfigReport,
}

/// Whether a fleet's variables or a template can matter to this document. It is not parsed.
pub fn may_use_variables(body: &[u8]) -> bool {
    std::str::from_utf8(body).is_ok_and(|text| text.contains("${") || text.contains(MANIFEST_KEY))
}

/// The names of the document's references that pass the filter, except secrets.
pub fn referenced_names(
    document: &Value,
    is_wanted: impl Fn(&VariableReference<'_>) -> bool,
) -> BTreeSet<String> {
    let mut document = document.clone();
    if let Some(members) = document.as_object_mut() {
        members.shift_remove(MANIFEST_KEY);
    }
    let mut names = BTreeSet::new();
    for_each_fillable(&mut document, "", &mut |text, _| {
        let references = references_in(text.as_str().unwrap_or_default());
        let wanted = references
            .filter(|reference| reference.kind != ReferenceKind::Secret && is_wanted(reference));
        names.extend(wanted.map(|reference| reference.name.to_owned()));
    });
    names
}

/// The fleet's values replace the document's own, so that an export of one fleet cannot carry its
/// hosts into another. A malformed document is returned as it is, for the checks to report.
pub fn fill_in(fleet_values: &BTreeMap<String, String>, body: &Bytes) -> FilledDocument {
    let filled = try_fill_in(fleet_values, body);
    filled.unwrap_or_else(|| FilledDocument {
        body: body.clone(),
        warnings: ConfigReport::default(),
    })
}

fn try_fill_in(fleet_values: &BTreeMap<String, String>, body: &[u8]) -> Option<FilledDocument> {
    if !may_use_variables(body) {
        return None;
    }
    let text = std::str::from_utf8(body).ok()?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut document: Value = serde_json::from_str(text).ok()?;
    let stored = document.get(MANIFEST_KEY).map(BundleManifest::from_member);
    let mut manifest = stored.transpose().ok()?.unwrap_or_default();
    let given = manifest.variables.clone().unwrap_or_default();
    let referenced = referenced_names(&document, |_| true);
    let mut warnings = Vec::new();
    let mut is_changed = false;
    // Nodes fill in only a version whose manifest has variables. A preview's text is not served.
    if manifest.variables.is_none() && manifest.render.is_none() && has_fillable_text(&mut document)
    {
        manifest.variables = Some(BTreeMap::new());
        is_changed = true;
    }
    for (name, value) in fleet_values {
        match given.get(name) {
            Some(own) if own == value => continue,
            Some(_) => warnings.push(replaced_value_warning(name)),
            None if referenced.contains(name) => {}
            None => continue,
        }
        let variables = manifest.variables.get_or_insert_default();
        variables.insert(name.clone(), value.clone());
        is_changed = true;
    }
    if !is_changed {
        return None;
    }
    Some(FilledDocument {
        body: with_manifest(text, &manifest)?.into(),
        warnings: ConfigReport::from_findings(warnings),
    })
}

fn has_fillable_text(document: &mut Value) -> bool {
    let mut is_found = false;
    for_each_fillable(document, "", &mut |text, _| {
        is_found |= needs_filling(text.as_str().unwrap_or_default());
    });
    is_found
}

pub fn replaced_value_warning(name: &str) -> Finding {
    let message = format!(
        "{name} belongs to the fleet, whose value replaces the given one: change it with `fleets variables`"
    );
    Finding::new(
        FindingSeverity::Warning,
        "fleet-variable",
        String::new(),
        message,
    )
}

/// Leaves the rest of the text alone, so that findings name the lines that its author sees.
fn with_manifest(text: &str, manifest: &BundleManifest) -> Option<String> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
    let Some(stored) = members.get(MANIFEST_KEY).map(|stored| stored.get()) else {
        return Some(manifest.attach(text));
    };
    let start = stored.as_ptr().addr() - text.as_ptr().addr();
    let mut replaced = text.to_owned();
    let line_breaks = "\n".repeat(stored.matches('\n').count());
    let member = serde_json::to_string(manifest).ok()? + &line_breaks;
    replaced.replace_range(start..start + stored.len(), &member);
    Some(replaced)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fill(text: &'static str) -> (String, usize) {
        let values = [("HOST", "eu"), ("UNUSED", "x")];
        let values = values.map(|(name, value)| (name.into(), value.into()));
        let filled = fill_in(&values.into(), &Bytes::from(text));
        let text = String::from_utf8(filled.body.into()).expect("text");
        (text, filled.warnings.findings.len())
    }

    #[test]
    fn a_document_gets_only_the_values_that_it_refers_to() {
        let (text, warnings) = fill("\u{feff}{\r\n\"host\": [\"${HOST}\", \"${OTHER}\"]\r\n}");
        let document: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(
            document[MANIFEST_KEY],
            json!({ "variables": { "HOST": "eu" } })
        );
        assert_eq!(warnings, 0);
        for untouched in [
            r#"{"@comment": "${HOST}", "replacement": "${1}"}"#,
            r#"{"host": ["${HOST}"], "@bundle": {"variables": {"HOST": "eu"}}}"#,
            r#"{"host": ["${HOST}"]"#,
        ] {
            assert_eq!(fill(untouched), (untouched.into(), 0));
        }
    }

    #[test]
    fn a_reference_without_a_value_and_an_escape_are_left_to_the_nodes() {
        for document in [
            r#"{"key": "${OTHER}"}"#,
            r#"{"key": "$${HOST}"}"#,
            r#"{"key": "${secret:HOST}"}"#,
        ] {
            let filled: Value = serde_json::from_str(&fill(document).0).expect("JSON");
            assert_eq!(
                filled[MANIFEST_KEY],
                json!({ "variables": {} }),
                "{document}"
            );
        }
    }

    #[test]
    fn the_value_in_an_export_is_replaced_with_a_warning_and_no_line_moves() {
        let exported =
            "{\"@bundle\": {\n\"variables\": {\"HOST\": \"staging\"}\n},\n\"host\": [\"${HOST}\"]}";
        let expected =
            "{\"@bundle\": {\"variables\":{\"HOST\":\"eu\"}}\n\n,\n\"host\": [\"${HOST}\"]}";
        assert_eq!(fill(exported), (expected.into(), 1));
    }
}
