//! Finds the differences between JSON values and formats them compactly.

use krakend_api::ChangeKind;
use krakend_document::is_same_value;
use serde_json::{Map, Value};

/// A value in a diff line is truncated to this many characters.
const MAX_VALUE_CHARS: usize = 120;

/// One JSON path that differs, with its old and new value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueChange {
    path: Vec<String>,
    old: Option<Value>,
    new: Option<Value>,
}

impl ValueChange {
    pub fn kind(&self) -> ChangeKind {
        match (&self.old, &self.new) {
            (None, _) => ChangeKind::Added,
            (_, None) => ChangeKind::Removed,
            _ => ChangeKind::Changed,
        }
    }

    /// JSON pointer (RFC 6901).
    pub fn pointer(&self) -> String {
        let escape = |part: &String| format!("/{}", part.replace('~', "~0").replace('/', "~1"));
        self.path.iter().map(escape).collect()
    }

    /// Formats the change as `2s → 3s`, `3s added` or `2s removed`.
    pub fn format_values(&self) -> String {
        match (&self.old, &self.new) {
            (Some(old), Some(new)) => format!("{} → {}", format_short(old), format_short(new)),
            (None, Some(new)) => format!("{} added", format_short(new)),
            (Some(old), None) => format!("{} removed", format_short(old)),
            (None, None) => String::new(),
        }
    }

    /// Formats the change with its dotted path, as in `timeout 2s → 3s`.
    pub fn format_line(&self) -> String {
        format!("{} {}", self.path.join("."), self.format_values())
    }
}

/// Recursively compares two objects, except the fields in `ignored`. The changes are sorted by key.
pub fn compare_fields(old: &Value, new: &Value, ignored: &[&str]) -> Vec<ValueChange> {
    let empty = Map::new();
    let old = old.as_object().unwrap_or(&empty);
    let new = new.as_object().unwrap_or(&empty);
    let mut keys: Vec<&String> = old.keys().chain(new.keys()).collect();
    keys.sort();
    keys.dedup();
    let mut changes = Vec::new();
    for key in keys {
        if !ignored.contains(&key.as_str()) {
            let mut path = vec![key.clone()];
            descend(&mut path, old.get(key), new.get(key), &mut changes);
        }
    }
    changes
}

fn descend(
    path: &mut Vec<String>,
    old: Option<&Value>,
    new: Option<&Value>,
    out: &mut Vec<ValueChange>,
) {
    if let (Some(old), Some(new)) = (old, new)
        && is_same_value(old, new)
    {
        return;
    }
    match (old, new) {
        (Some(Value::Object(a)), Some(Value::Object(b))) => {
            let mut keys: Vec<&String> = a.keys().chain(b.keys()).collect();
            keys.sort();
            keys.dedup();
            for key in keys {
                path.push(key.clone());
                descend(path, a.get(key), b.get(key), out);
                path.pop();
            }
        }
        // Arrays of objects or arrays are compared element by element. Arrays of scalars are shown whole.
        (Some(Value::Array(a)), Some(Value::Array(b)))
            if has_nested_values(a) || has_nested_values(b) =>
        {
            for index in 0..a.len().max(b.len()) {
                path.push(index.to_string());
                descend(path, a.get(index), b.get(index), out);
                path.pop();
            }
        }
        _ => out.push(ValueChange {
            path: path.clone(),
            old: old.cloned(),
            new: new.cloned(),
        }),
    }
}

fn has_nested_values(items: &[Value]) -> bool {
    items.iter().any(|it| it.is_object() || it.is_array())
}

/// Formats a value for one line: strings without quotes, everything else as JSON, truncated if long.
pub fn format_short(value: &Value) -> String {
    let text = match value {
        Value::String(text) if !text.is_empty() && !text.contains(char::is_control) => text.clone(),
        Value::Array(items) if !has_nested_values(items) => {
            let items: Vec<String> = items.iter().map(format_short).collect();
            format!("[{}]", items.join(", "))
        }
        other => other.to_string(),
    };
    match text.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
