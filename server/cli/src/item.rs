//! Finds one item of a resource for `show`, and formats all of its fields.

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{api_path::percent_encode, client::ApiClient, hint::hint};

/// A resource has no item with the requested name.
#[derive(Debug, thiserror::Error)]
#[error("there is no {noun} {name}{hint}{separator} `{list_command}` lists them")]
pub struct ItemNotFoundError {
    noun: &'static str,
    name: String,
    hint: String,
    separator: &'static str,
    list_command: String,
}

impl ItemNotFoundError {
    pub fn new(noun: &'static str, name: impl ToString, list_command: impl Into<String>) -> Self {
        Self {
            noun,
            name: name.to_string(),
            hint: String::new(),
            separator: ";",
            list_command: list_command.into(),
        }
    }

    /// Names the nearest of the existing items, or all of them if they are few.
    pub fn with_known<'a>(mut self, known: impl IntoIterator<Item = &'a str>) -> Self {
        self.hint = hint(&self.name, Vec::from_iter(known));
        if self.hint.ends_with('?') {
            self.separator = "";
        }
        self
    }
}

/// Fetches all pages of a list and merges their `key` arrays.
pub async fn fetch_all<L: DeserializeOwned>(
    client: &ApiClient,
    path: &str,
    key: &str,
) -> anyhow::Result<L> {
    let mut list: Value = client.get(path).await?;
    while let Some(cursor) = list["next_cursor"].as_str() {
        let path = format!("{path}?cursor={}", percent_encode(cursor));
        let mut page: Value = client.get(&path).await?;
        list["next_cursor"] = page["next_cursor"].take();
        if let (Some(items), Some(more)) = (list[key].as_array_mut(), page[key].as_array_mut()) {
            items.append(more);
        }
    }
    Ok(serde_json::from_value(list)?)
}

struct FieldRow {
    label: String,
    text: String,
}

/// Formats each field on a line, under its name in the API. So a new field is shown without a change here.
pub fn format_fields<T: Serialize>(item: &T) -> String {
    let mut rows = Vec::new();
    let item = serde_json::to_value(item).unwrap_or_default();
    for (name, value) in item.as_object().into_iter().flatten() {
        let mut label = name.replace('_', " ");
        if let Some(initial) = label.get_mut(..1) {
            initial.make_ascii_uppercase();
        }
        collect_rows(label, value, "", &mut rows);
    }
    let widths = rows.iter().map(|row| row.label.chars().count());
    let width = widths.max().unwrap_or(0);
    let lines = rows.iter().map(|FieldRow { label, text }| {
        // Other users have chosen these texts, and must not be able to steer the terminal.
        let line = format!("{label:width$}  {text}").replace(char::is_control, " ");
        line.trim_end().to_owned()
    });
    Vec::from_iter(lines).join("\n")
}

fn collect_rows(label: String, value: &Value, indent: &str, rows: &mut Vec<FieldRow>) {
    let label = format!("{indent}{label}");
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            let text = String::new();
            rows.push(FieldRow { label, text });
            for (name, value) in fields {
                collect_rows(name.clone(), value, &format!("{indent}  "), rows);
            }
        }
        _ => {
            let text = format_value(value);
            rows.push(FieldRow { label, text });
        }
    }
}

fn format_value(value: &Value) -> String {
    let text = match value {
        Value::Null => String::new(),
        Value::Bool(true) => "yes".into(),
        Value::Bool(false) => "no".into(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
        Value::Array(items) => {
            let has_objects = items.iter().any(Value::is_object);
            let separator = if has_objects { "; " } else { ", " };
            Vec::from_iter(items.iter().map(format_value)).join(separator)
        }
        Value::Object(fields) => {
            let fields = fields.iter();
            let pairs = fields.map(|(name, value)| format!("{name}={}", format_value(value)));
            Vec::from_iter(pairs).join(" ")
        }
    };
    if text.is_empty() { "-".into() } else { text }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_field_is_shown_without_control_characters() {
        let item = json!({
            "name": "a\u{1b}[2K\nb", "in_use": true, "expires_at": null, "fleets": ["shop", "blog"],
            "labels": {"team_name": "orders"}, "grants": [{"kind": "check", "fleets": []}],
        });
        let expected = [
            "Name         a [2K b",
            "In use       yes",
            "Expires at   -",
            "Fleets       shop, blog",
            "Labels",
            "  team_name  orders",
            "Grants       kind=check fleets=-",
        ];
        assert_eq!(format_fields(&item), expected.join("\n"));
    }

    #[test]
    fn a_missing_item_names_its_near_match_and_the_list() {
        let error = |known: &[&str]| {
            let error = ItemNotFoundError::new("fleet", "shpo", "fleets list");
            error.with_known(known.iter().copied()).to_string()
        };
        assert_eq!(
            error(&["default", "shop"]),
            "there is no fleet shpo; did you mean shop? `fleets list` lists them"
        );
        assert_eq!(
            error(&[]),
            "there is no fleet shpo; `fleets list` lists them"
        );
    }
}
