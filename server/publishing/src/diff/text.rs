//! Produces a unified text diff of two documents.

use std::{collections::HashMap, time::Duration};

use serde_json::Value;

/// If both documents together exceed this size, the diff shows only three lines of context around each change.
const MAX_FULL_CONTEXT_BYTES: usize = 2 << 20;
/// After this timeout the algorithm falls back to a coarser diff.
const DIFF_TIMEOUT: Duration = Duration::from_secs(2);

/// Unified diff of the indented documents, with keys in the order of `new`. Empty if they differ only in the order of keys.
pub fn unified(
    old: &Value,
    new: &Value,
    old_name: &str,
    new_name: &str,
    context: Option<usize>,
) -> String {
    let old = pretty(&ordered_like(old, new));
    unified_text(&old, &pretty(new), old_name, new_name, context)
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
    let mut text = serde_json::to_string_pretty(value).unwrap_or_default();
    text.push('\n');
    text
}

/// Reorders the keys that `old` shares with `new`, so that a moved key is no change. Removed keys keep their positions.
fn ordered_like(old: &Value, new: &Value) -> Value {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let mut shared = new
                .iter()
                .filter_map(|(key, new)| Some((key, old.get(key)?, new)));
            let members = old.iter().map(|(key, value)| {
                match new.contains_key(key).then(|| shared.next()).flatten() {
                    Some((key, old, new)) => (key.clone(), ordered_like(old, new)),
                    None => (key.clone(), value.clone()),
                }
            });
            Value::Object(members.collect())
        }
        (Value::Array(old), Value::Array(new)) => {
            let by_identity: HashMap<_, _> = new
                .iter()
                .filter_map(|it| Some((identity(it)?, it)))
                .collect();
            let items = old.iter().enumerate().map(|(index, item)| {
                let same = identity(item).and_then(|it| by_identity.get(&it).copied());
                ordered_like(item, same.or(new.get(index)).unwrap_or(&Value::Null))
            });
            items.collect()
        }
        _ => old.clone(),
    }
}

/// The method and path of an endpoint or backend, which identify it when its position in the list changes.
fn identity(item: &Value) -> Option<(Option<&str>, &str)> {
    let path = item["endpoint"].as_str().or(item["url_pattern"].as_str())?;
    Some((item["method"].as_str(), path))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn diff(old: &Value, new: &Value) -> Vec<String> {
        let text = unified(old, new, "old", "new", None);
        let lines = text.lines().skip(3);
        lines.map(|it| it.replace([' ', '"'], "")).collect()
    }

    #[test]
    fn lines_follow_the_order_of_the_document() {
        let old = json!({"version": 3, "port": 1, "name": "a", "cache_ttl": "1s"});
        let new = json!({"version": 3, "name": "b", "cache_ttl": "1s"});
        let expected = [
            "{",
            "version:3,",
            "-port:1,",
            "-name:a,",
            "+name:b,",
            "cache_ttl:1s",
            "}",
        ];
        assert_eq!(diff(&old, &new), expected);
    }

    #[test]
    fn moved_keys_are_no_change_even_in_an_endpoint_that_has_moved() {
        let old = json!({"endpoints": [{"timeout": "1s", "endpoint": "/a"}], "version": 3});
        let mut new = json!({"version": 3, "endpoints": [{"endpoint": "/a", "timeout": "1s"}]});
        assert_eq!(diff(&old, &new), [""; 0]);
        new["endpoints"] = json!([{"endpoint": "/new"}, new["endpoints"][0]]);
        assert!(!diff(&old, &new).iter().any(|it| it.starts_with('-')));
    }
}
