//! Markers stand for variables while a template is rendered for publication, and become references afterwards.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{VariableReference, has_reference};

/// Begins a marker. It differs from `${`, which the template itself may contain.
const MARKER_PREFIX: &str = "$@{";

pub(crate) fn marker(reference: &VariableReference<'_>) -> String {
    reference.to_string().replacen("${", MARKER_PREFIX, 1)
}

/// Closes the markers that a function such as `trunc` has cut off, which would otherwise swallow the text up to the next brace.
pub(crate) fn close_truncated_markers(text: &str) -> String {
    let mut pieces = text.split(MARKER_PREFIX);
    let mut closed = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let rest =
            piece.trim_start_matches(|it: char| it.is_ascii_alphanumeric() || "_-.:".contains(it));
        let has_default = piece[..piece.len() - rest.len()].contains(":-");
        closed += MARKER_PREFIX;
        if has_default || rest.starts_with('}') {
            closed += piece;
        } else {
            closed += "computed}";
            closed += rest;
        }
    }
    closed
}

/// Each marker in `text`, with its braces.
pub(crate) fn distinct_markers(text: &str) -> BTreeSet<&str> {
    let starts = text
        .match_indices(MARKER_PREFIX)
        .map(|(start, _)| &text[start..]);
    starts
        .filter_map(|rest| Some(&rest[..=rest.find('}')?]))
        .collect()
}

/// The reference for a marker inside a string.
pub(crate) fn text_reference(marker: &str) -> String {
    let inner = marker
        .trim_start_matches(MARKER_PREFIX)
        .trim_end_matches('}');
    format!("${{{}}}", repair_reference(inner))
}

/// The reference for a marker that is a whole value, such as `true`, whatever its variable is called.
pub(crate) fn json_reference(marker: &str) -> String {
    let reference = text_reference(marker).replacen("${secret:", "${", 1);
    reference.replacen("${", "${json:", 1)
}

/// Whether a marker follows a `$`, which would escape its reference.
pub(crate) fn has_dollar_before_marker(text: &str) -> bool {
    text.contains(&format!("${MARKER_PREFIX}"))
}

/// A rendered text whose markers have become references.
pub(crate) struct TextWithReferences {
    pub text: String,
    pub has_references: bool,
}

/// Turns the markers in JSON text into references. With `keeps_own_references`, a `${` that the template wrote is a reference,
/// too; otherwise it is escaped.
pub(crate) fn unmark_json(rendered: &str, keeps_own_references: bool) -> TextWithReferences {
    if !rendered.contains(MARKER_PREFIX) {
        return TextWithReferences {
            text: rendered.into(),
            has_references: keeps_own_references,
        };
    }
    let escaped = if keeps_own_references {
        rendered.into()
    } else {
        rendered.replace("${", "$${")
    };
    let (mut text, mut rest) = (String::new(), escaped.as_str());
    let (mut is_quoted, mut is_escaped) = (false, false);
    while let Some((before, after)) = rest.split_once(MARKER_PREFIX) {
        for character in before.chars() {
            is_quoted ^= character == '"' && !is_escaped;
            is_escaped = character == '\\' && !is_escaped;
        }
        let (inner, after) = after.split_once('}').unwrap_or((after, ""));
        text += before;
        text += &if is_quoted {
            text_reference(inner)
        } else {
            format!("\"{}\"", json_reference(inner))
        };
        rest = after;
    }
    TextWithReferences {
        text: text + rest,
        has_references: true,
    }
}

/// Turns the content of a marker that functions such as `upper` or `replace` have altered into a valid reference.
fn repair_reference(inner: &str) -> String {
    let inner = match inner.split_once(':') {
        Some((kind, name)) if kind.eq_ignore_ascii_case("secret") => format!("secret:{name}"),
        _ => inner.to_owned(),
    };
    if has_reference(&format!("${{{inner}}}")) {
        inner
    } else {
        "computed".to_owned()
    }
}

/// Turns the markers in a message or a file name into references.
pub(crate) fn unmark_text(rendered: &str) -> String {
    rendered.replace(MARKER_PREFIX, "${")
}

/// Whether filling in the references gives what the template would render. Keys are never filled in, and an unquoted variable in a
/// list may hold several items or none.
pub(crate) fn references_suffice(value: &Value) -> bool {
    let is_json_reference =
        |item: &Value| item.as_str().is_some_and(|it| it.starts_with("${json:"));
    match value {
        Value::Array(items) => items
            .iter()
            .all(|item| !is_json_reference(item) && references_suffice(item)),
        Value::Object(members) => members
            .iter()
            .all(|(key, member)| !has_reference(key) && references_suffice(member)),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_outside_of_quotes_is_json_and_the_templates_own_braces_stay_text() {
        let rendered = r#"{"a": "\"$@{A}\\", "port": $@{PORT:-80}, "on": $@{secret:CREDENTIALS}, "lua": "${x}"}"#;
        let expected = r#"{"a": "\"${A}\\", "port": "${json:PORT:-80}", "on": "${json:CREDENTIALS}", "lua": "$${x}"}"#;
        let unmarked = unmark_json(rendered, false);
        assert_eq!(
            (unmarked.text.as_str(), unmarked.has_references),
            (expected, true)
        );
        let mangled = unmark_json(r#"["$@{SECRET:KEY}", "$@{A B}"]"#, false);
        assert_eq!(mangled.text, r#"["${secret:KEY}", "${computed}"]"#);
        let plain = unmark_json("\"${x}\"", false);
        assert_eq!(
            (plain.text.as_str(), plain.has_references),
            ("\"${x}\"", false)
        );
    }
}
