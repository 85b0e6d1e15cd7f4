//! Produces a unified text diff of two documents.

use std::time::Duration;

use serde_json::Value;

/// If both documents together exceed this size, the diff shows only three lines of context around each change.
const MAX_FULL_CONTEXT_BYTES: usize = 2 << 20;
/// After this timeout the algorithm falls back to a coarser diff.
const DIFF_TIMEOUT: Duration = Duration::from_secs(2);

/// Unified diff of the indented documents with sorted keys. Empty where nothing differs.
pub fn unified(
    old: &Value,
    new: &Value,
    old_name: &str,
    new_name: &str,
    context: Option<usize>,
) -> String {
    unified_text(&pretty(old), &pretty(new), old_name, new_name, context)
}

pub(super) fn unified_text(
    old: &str,
    new: &str,
    old_name: &str,
    new_name: &str,
    context: Option<usize>,
) -> String {
    if old == new {
        return String::new();
    }
    let default_context = match old.len() + new.len() {
        0..=MAX_FULL_CONTEXT_BYTES => old.lines().count().max(new.lines().count()),
        _ => 3,
    };
    let mut config = similar::TextDiff::configure();
    let diff = config.timeout(DIFF_TIMEOUT).diff_lines(old, new);
    let mut text = diff.unified_diff();
    text.context_radius(context.unwrap_or(default_context));
    text.header(old_name, new_name).to_string()
}

fn pretty(value: &Value) -> String {
    let mut text = serde_json::to_string_pretty(&sorted(value)).unwrap_or_default();
    text.push('\n');
    text
}

fn sorted(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let mut keys: Vec<_> = map.iter().collect();
            keys.sort_by(|a, b| a.0.cmp(b.0));
            let fields = keys.into_iter().map(|(k, v)| (k.clone(), sorted(v)));
            Value::Object(fields.collect())
        }
        Value::Array(items) => items.iter().map(sorted).collect(),
        other => other.clone(),
    }
}
