//! Turns a template that was rendered with markers into the JSON document of its preview.
//!
//! A marker outside of quotes is not valid in most positions of any format, but a number is. So each marker is parsed as a unique
//! number, and becomes a reference afterwards. A marker that stands for members or lines has no such form, and gets a value.

use std::collections::{BTreeMap, BTreeSet};

use krakend_document::{ConfigFormat, FormatError};
use serde_json::Value;

use crate::markers::{distinct_markers, json_reference, text_reference, unmark_json};

/// Bounds the search for the markers that need a value, which parses the text once for each.
const MAX_SEARCHED_MARKERS: usize = 256;

/// A rendered text with markers.
pub(crate) struct TextWithMarkers<'t> {
    pub text: &'t str,
    pub format: ConfigFormat,
    /// Whether a `${NAME}` that the template wrote is a reference.
    pub keeps_own_references: bool,
    /// The text for a marker that cannot be shown as a reference.
    pub value_of: &'t dyn Fn(&str) -> String,
}

impl TextWithMarkers<'_> {
    /// The document, with as many markers as possible shown as references.
    pub fn to_json(&self) -> Result<String, FormatError> {
        let markers = distinct_markers(self.text);
        let error = match self.parse(&markers, &BTreeSet::new()) {
            Ok(document) => return Ok(document),
            Err(error) => error,
        };
        let searched = || markers.iter().copied().take(MAX_SEARCHED_MARKERS);
        let mut filled = markers.clone();
        let Ok(mut document) = self.parse(&markers, &filled) else {
            // Another marker may stand for a number, and so cannot be empty.
            let with_one = |marker| self.parse(&markers, &[marker].into()).ok();
            return searched().find_map(with_one).ok_or(error);
        };
        for marker in searched() {
            filled.remove(marker);
            match self.parse(&markers, &filled) {
                Ok(with_reference) => document = with_reference,
                Err(_) => drop(filled.insert(marker)),
            }
        }
        Ok(document)
    }

    fn parse(
        &self,
        markers: &BTreeSet<&str>,
        filled: &BTreeSet<&str>,
    ) -> Result<String, FormatError> {
        let fill = |text: String, marker: &&str| text.replace(marker, &(self.value_of)(marker));
        let mut text = filled.iter().fold(self.text.to_owned(), fill);
        if self.format == ConfigFormat::Json {
            // Try this conversion first: it preserves the rendering's line numbers, which findings refer to.
            let document = unmark_json(&text, self.keeps_own_references).text;
            if self.format.parse(&document).is_ok() {
                return Ok(document);
            }
        }
        let numbers = unique_numbers(&text, markers);
        for (number, marker) in &numbers {
            text = text.replace(marker, number);
        }
        let document = self.format.parse(&text)?;
        Ok(format!("{:#}\n", with_references(document, &numbers)))
    }
}

/// Assigns each marker a number that does not occur in `text`. Two such numbers concatenated still fit into 64 bits.
fn unique_numbers<'m>(text: &str, markers: &BTreeSet<&'m str>) -> BTreeMap<String, &'m str> {
    let numbers = (730_190_001_u32..).map(|number| number.to_string());
    let unused = numbers.filter(|number| !text.contains(number));
    unused.zip(markers.iter().copied()).collect()
}

fn with_references(value: Value, numbers: &BTreeMap<String, &str>) -> Value {
    let in_text = |text: String| {
        let replace = |text: String, (number, marker): (&String, &&str)| {
            text.replace(number, &text_reference(marker))
        };
        numbers.iter().fold(text, replace)
    };
    match value {
        Value::Number(number) => {
            let digits = number.to_string();
            let found = numbers.iter().find(|it| digits.contains(it.0));
            found.map_or(number.into(), |(_, marker)| json_reference(marker).into())
        }
        Value::String(text) => in_text(text).into(),
        Value::Array(items) => {
            let items = items.into_iter();
            items.map(|it| with_references(it, numbers)).collect()
        }
        Value::Object(members) => {
            let convert = |(key, member)| (in_text(key), with_references(member, numbers));
            Value::Object(members.into_iter().map(convert).collect())
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_markers_that_stand_for_members_lose_their_reference() {
        let lists = json!({"l": ["${json:A}"], "n": "${json:B}", "t": "x${A}"});
        for (format, text) in [
            (ConfigFormat::Yaml, "l: [$@{A}]\nn: $@{B}\nt: x$@{A}"),
            (ConfigFormat::Yaml, "l: [$@{A}]\n$@{M}\nn: $@{B}\nt: x$@{A}"),
            (
                ConfigFormat::Toml,
                "l = [$@{A}]\n$@{M}\nn = $@{B}\nt = 'x$@{A}'",
            ),
            (
                ConfigFormat::Json,
                r#"{"l": [$@{A}], "n": $@{B}0, "t": "x$@{A}"}"#,
            ),
            (
                ConfigFormat::Json,
                r#"{"l": [$@{A}], $@{M} "n": $@{B}, "t": "x$@{A}"}"#,
            ),
        ] {
            let marked = TextWithMarkers {
                text,
                format,
                keeps_own_references: false,
                value_of: &|_| String::new(),
            };
            let document = marked.to_json().expect(text);
            assert_eq!(
                ConfigFormat::Json.parse(&document),
                Ok(lists.clone()),
                "{text}"
            );
        }
    }
}
