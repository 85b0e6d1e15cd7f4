//! From the bytes that somebody saved to JSON, or to the reason why they are none.

use serde_json::Value;

use super::duplicate_parser::{self, Duplicates};
use super::positions::{offset_from_serde, position_of};
use super::report::{Finding, Severity};
use super::unfilled::{Unfilled, variable_at};

/// The longest document that is read, in bytes.
pub const MAX_DOCUMENT_BYTES: usize = 16 * 1024 * 1024;

const COMMENTS: &str = "comments are not JSON; remove them, or write them as members whose name begins with \"@\", such as \"@comment\": \"…\"";
const YAML: &str = "this is YAML; the command lines read it from a file whose name ends in .yml or .yaml, and the HTTP API takes only JSON";
const TOML: &str = "this is TOML; the command lines read it from a file whose name ends in .toml, and the HTTP API takes only JSON";
const UTF_16: &str =
    "the document is UTF-16, as some editors and PowerShell save it; save it as UTF-8";

/// A document that is valid JSON.
#[derive(Debug)]
pub struct Source<'d> {
    pub text: &'d str,
    pub value: Value,
    pub duplicates: Duplicates,
}

/// Parses a document.
pub fn read(document: &[u8]) -> Result<Source<'_>, Box<Finding>> {
    let refuse = |code, line, column, message| {
        Box::new(Finding {
            severity: Severity::Error,
            code,
            pointer: String::new(),
            line,
            column,
            message,
            drops_protection: false,
            is_unknown_option: false,
            subject: String::new(),
        })
    };
    if document.len() > MAX_DOCUMENT_BYTES {
        let message = format!(
            "the document has {} bytes, more than the {MAX_DOCUMENT_BYTES} allowed; split the gateway or remove what is not used",
            document.len()
        );
        return Err(refuse("document-too-large", 1, 1, message));
    }
    let text = std::str::from_utf8(document).map_err(|error| {
        let good = String::from_utf8_lossy(&document[..error.valid_up_to()]).into_owned();
        let place = position_of(&good, good.len());
        let message = match document {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => UTF_16,
            _ => "the document is not UTF-8; save it as UTF-8",
        };
        refuse("invalid-json", place.line, place.column, message.to_owned())
    })?;
    let (value, duplicates) = duplicate_parser::parse(text).map_err(|error| {
        let offset = offset_from_serde(text, error.line(), error.column());
        let place = position_of(text, offset);
        let message = why(text, offset, &error.to_string());
        refuse("invalid-json", place.line, place.column, message)
    })?;
    Ok(Source {
        text,
        value,
        duplicates,
    })
}

/// Why a text is no JSON, by what stands where the parser gave up.
fn why(text: &str, offset: usize, reason: &str) -> String {
    if text.trim().is_empty() {
        return "the document is empty".to_owned();
    }
    if text.starts_with('\u{feff}') {
        return "the document begins with a byte order mark; save it as UTF-8 without one"
            .to_owned();
    }
    let (before, after) = text.split_at(offset);
    // The parser may stop at the first of two letters or at the second.
    let at = |two: &str| {
        after.starts_with(two) || before.ends_with(&two[..1]) && after.starts_with(&two[1..])
    };
    if at("{{") {
        return Unfilled::Template.message();
    }
    if !text.trim_start().starts_with(['{', '['])
        && let Some(other) = another_language(text)
    {
        return other.to_owned();
    }
    if after.starts_with('#') || at("//") || at("/*") {
        return COMMENTS.to_owned();
    }
    if let Some(variable) = variable_at(after) {
        return variable.message();
    }
    let reason = reason.split(" at line ").next().unwrap_or(reason);
    let advice = match after.starts_with('\'') {
        true => "JSON uses double quotes",
        false => "correct it here or just before",
    };
    format!("the document is not valid JSON: {reason}; {advice}")
}

/// What a text without a bracket at its beginning is, going by its first line that says something.
fn another_language(text: &str) -> Option<&'static str> {
    let mut lines = text.lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'))?;
    let name_ends = |c: char| !c.is_ascii_alphanumeric() && !"_-\"'@$".contains(c);
    let rest = first.trim_start_matches(|c| !name_ends(c)).trim_start();
    match rest.chars().next() {
        _ if first.starts_with("---") || first.starts_with("%YAML") => Some(YAML),
        Some(':') => Some(YAML),
        Some('=') => Some(TOML),
        _ if first.starts_with('[') => Some(TOML),
        _ if first.starts_with("//") || first.starts_with("/*") => Some(COMMENTS),
        _ => text.trim_start().starts_with('#').then_some(COMMENTS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_json_is_told_by_its_cause_and_place() {
        for (text, words, place) in [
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
            assert!(finding.message.contains(words), "{text}: {finding}");
            assert_eq!((finding.line, finding.column), place, "{text}: {finding}");
        }
        let utf_16 = read(b"\xff\xfe{\0}\0").expect_err("UTF-16");
        assert!(utf_16.message.contains("UTF-16"), "{utf_16}");
    }
}
