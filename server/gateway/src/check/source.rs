//! Parses a document's bytes as JSON, or explains why they are not valid JSON.

use serde_json::Value;

use super::duplicate_parser::{self, DuplicateKeyTree};
use super::positions::{offset_from_serde, position_of};
use super::report::{Finding, FindingSeverity};
use super::unfilled::{UnfilledPlaceholder, variable_at};

/// The longest document that is read, in bytes.
pub const MAX_DOCUMENT_BYTES: usize = 16 * 1024 * 1024;

const COMMENTS_HINT: &str = "comments are not JSON; remove them, or write them as members whose name begins with \"@\", such as \"@comment\": \"…\"";
const YAML_HINT: &str = "this is YAML; the command lines read it from a file whose name ends in .yml or .yaml, and the HTTP API takes only JSON";
const TOML_HINT: &str = "this is TOML; the command lines read it from a file whose name ends in .toml, and the HTTP API takes only JSON";
const UTF_16_HINT: &str =
    "the document is UTF-16, as some editors and PowerShell save it; save it as UTF-8";

/// A document that is valid JSON.
#[derive(Debug)]
pub struct ParsedDocument<'d> {
    pub text: &'d str,
    pub value: Value,
    pub duplicates: DuplicateKeyTree,
}

/// Parses a document as JSON, and records its duplicate members.
pub fn read(document: &[u8]) -> Result<ParsedDocument<'_>, Box<Finding>> {
    let error_at = |code, line, column, message| {
        Box::new(Finding {
            severity: FindingSeverity::Error,
            code,
            pointer: String::new(),
            line,
            column,
            message,
            drops_protection: false,
            is_unknown_option: false,
            fails_requests: false,
            subject: String::new(),
        })
    };
    if document.len() > MAX_DOCUMENT_BYTES {
        let message = format!(
            "the document has {} bytes, more than the {MAX_DOCUMENT_BYTES} allowed; split the gateway or remove what is not used",
            document.len()
        );
        return Err(error_at("document-too-large", 1, 1, message));
    }
    let text = std::str::from_utf8(document).map_err(|error| {
        let valid_prefix = String::from_utf8_lossy(&document[..error.valid_up_to()]).into_owned();
        let position = position_of(&valid_prefix, valid_prefix.len());
        let message = match document {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => UTF_16_HINT,
            _ => "the document is not UTF-8; save it as UTF-8",
        };
        error_at(
            "invalid-json",
            position.line,
            position.column,
            message.to_owned(),
        )
    })?;
    let (value, duplicates) = duplicate_parser::parse(text).map_err(|error| {
        let offset = offset_from_serde(text, error.line(), error.column());
        let position = position_of(text, offset);
        let message = explain_syntax_error(text, offset, &error.to_string());
        error_at("invalid-json", position.line, position.column, message)
    })?;
    Ok(ParsedDocument {
        text,
        value,
        duplicates,
    })
}

/// Explains a syntax error, based on the text at the offset where the parser stopped.
fn explain_syntax_error(text: &str, offset: usize, reason: &str) -> String {
    if text.trim().is_empty() {
        return "the document is empty".to_owned();
    }
    if text.starts_with('\u{feff}') {
        return "the document begins with a byte order mark; save it as UTF-8 without one"
            .to_owned();
    }
    let (before, after) = text.split_at(offset);
    // The parser may stop at either character of a two-character token.
    let is_at = |pair: &str| {
        after.starts_with(pair) || before.ends_with(&pair[..1]) && after.starts_with(&pair[1..])
    };
    if is_at("{{") {
        return UnfilledPlaceholder::Template.message();
    }
    if !text.trim_start().starts_with(['{', '['])
        && let Some(other) = other_format_hint(text)
    {
        return other.to_owned();
    }
    if after.starts_with('#') || is_at("//") || is_at("/*") {
        return COMMENTS_HINT.to_owned();
    }
    if let Some(variable) = variable_at(after) {
        return variable.message();
    }
    let reason = reason.split(" at line ").next().unwrap_or(reason);
    let advice = if after.starts_with('\'') {
        "JSON uses double quotes"
    } else {
        "correct it here or just before"
    };
    format!("the document is not valid JSON: {reason}; {advice}")
}

/// Guesses the format of a text that does not begin with a bracket, from its first line that is neither blank nor a comment.
fn other_format_hint(text: &str) -> Option<&'static str> {
    let mut lines = text.lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'))?;
    let name_ends = |c: char| !c.is_ascii_alphanumeric() && !"_-\"'@$".contains(c);
    let rest = first.trim_start_matches(|c| !name_ends(c)).trim_start();
    match rest.chars().next() {
        _ if first.starts_with("---") || first.starts_with("%YAML") => Some(YAML_HINT),
        Some(':') => Some(YAML_HINT),
        Some('=') => Some(TOML_HINT),
        _ if first.starts_with('[') => Some(TOML_HINT),
        _ if first.starts_with("//") || first.starts_with("/*") => Some(COMMENTS_HINT),
        _ => text.trim_start().starts_with('#').then_some(COMMENTS_HINT),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_json_is_reported_with_its_cause_and_position() {
        for (text, expected, position) in [
            (
                "{\n \"version\": 3, # mine\n}",
                "comments are not JSON",
                (2, 16),
            ),
            (
                "{\n // mine\n \"version\": 3}",
                "comments are not JSON",
                (2, 2),
            ),
            (
                "{\"version\": 3 /* mine */}",
                "comments are not JSON",
                (1, 15),
            ),
            ("# mine\n{\"version\": 3}", "comments are not JSON", (1, 1)),
            ("version: 3\n", "this is YAML", (1, 1)),
            ("# mine\n---\nversion: 3\n", "this is YAML", (1, 1)),
            ("\"version\": 3\n", "this is YAML", (1, 10)),
            ("version = 3\n", "this is TOML", (1, 1)),
            ("{\"port\": $PORT}", "variable: `$PORT`", (1, 10)),
            (
                "{\"port\": ${PORT:-80}}",
                "variable: `${PORT:-80}`",
                (1, 10),
            ),
            ("{\"port\": {{ .port }}}", "FC_ENABLE=1", (1, 11)),
            (
                "{\"endpoints\": [{{ template \"a\" . }}]}",
                "FC_ENABLE=1",
                (1, 17),
            ),
            ("{{ marshal . }}", "FC_ENABLE=1", (1, 2)),
            ("{'version': 3}", "double quotes", (1, 2)),
        ] {
            let finding = read(text.as_bytes()).expect_err(text);
            assert!(finding.message.contains(expected), "{text}: {finding}");
            assert_eq!(
                (finding.line, finding.column),
                position,
                "{text}: {finding}"
            );
        }
        let utf_16 = read(b"\xff\xfe{\0}\0").expect_err("UTF-16");
        assert!(utf_16.message.contains("UTF-16"), "{utf_16}");
    }
}
