//! Formats the changes that `diff` finds and `apply` makes.

use std::collections::BTreeSet;

use krakend_api as api;
use serde_json::Value;

use crate::tables::plural;

const MAX_VALUE_CHARS: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tense {
    Planned,
    Applied,
}

pub fn format_changes(changes: &api::InstallationChanges, tense: Tense) -> String {
    let mut lines = Vec::new();
    for change in &changes.changes {
        lines.extend(format_change(change));
    }
    if tense == Tense::Planned {
        for consequence in &changes.consequences {
            lines.push(format!("! {}", consequence.replace(char::is_control, " ")));
        }
    }
    if !changes.unlisted.is_empty() {
        lines.push(format!(
            "not in the file, and kept without --prune: {}",
            changes.unlisted.join(", ")
        ));
    }
    if !changes.unchecked_secrets.is_empty() {
        lines.push(format!(
            "secrets that were not compared: {}",
            changes.unchecked_secrets.join(", ")
        ));
    }
    if tense == Tense::Planned && !changes.changes.is_empty() && !changes.digest.is_empty() {
        lines.push(format!("digest: {}", changes.digest));
    }
    lines.push(match (changes.changes.len() as u64, tense) {
        (0, Tense::Planned) if !changes.unlisted.is_empty() => format!(
            "the file lacks {}",
            plural(changes.unlisted.len() as u64, "resource")
        ),
        (0, _) => "no changes".into(),
        (count, Tense::Planned) => format!("`apply` would make {}", plural(count, "change")),
        (count, Tense::Applied) => format!("made {}", plural(count, "change")),
    });
    lines.join("\n")
}

fn format_change(change: &api::ResourceChange) -> Vec<String> {
    let resource = &change.resource;
    let Some(after) = &change.after else {
        return vec![format!("- {resource}")];
    };
    let Some(before) = &change.before else {
        let fields = after.as_object().into_iter().flatten();
        let fields = fields.map(|(name, value)| format!("    {name}: {}", format_value(value)));
        return std::iter::once(format!("+ {resource}"))
            .chain(fields)
            .collect();
    };
    let mut lines = vec![format!("~ {resource}")];
    let objects = [before, after].into_iter().filter_map(Value::as_object);
    let names: BTreeSet<_> = objects.flat_map(|fields| fields.keys()).collect();
    for name in names.into_iter().filter(|name| before[name] != after[name]) {
        lines.push(format!(
            "    {name}: {} -> {}",
            format_value(&before[name]),
            format_value(&after[name])
        ));
    }
    if before == after {
        lines.push("    a secret differs".into());
    }
    lines
}

/// JSON escapes control characters, so a stored text cannot steer the terminal.
fn format_value(value: &Value) -> String {
    if value.is_null() {
        return "(unset)".into();
    }
    if value.as_str().is_some_and(|text| text.starts_with("${")) {
        return "(secret)".into();
    }
    let text = value.to_string();
    match text.char_indices().nth(MAX_VALUE_CHARS) {
        // A rule's claims decide access, so they are never cut.
        Some((end, _)) if value.is_string() => format!("{}…", &text[..end]),
        _ => text,
    }
}
