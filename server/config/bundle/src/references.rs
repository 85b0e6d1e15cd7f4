//! Parses the variable references `${NAME}`, `${NAME:-default}`, `${secret:NAME}` and `${json:NAME}` in a string. `$${` is the
//! escape for a literal `${`.

use std::fmt;

use serde_json::{Map, Value};

use crate::{MANIFEST_KEY, is_secret_variable};

/// The kind of value that a reference resolves to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReferenceKind {
    Text,
    /// A string that never leaves the node.
    Secret,
    /// A number, a boolean, a list or an object. It replaces the whole string.
    Json,
}

/// A reference to a variable, such as `${NAME:-default}`, that each node fills in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VariableReference<'t> {
    pub kind: ReferenceKind,
    pub name: &'t str,
    pub default: Option<&'t str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TextSegment<'t> {
    Text(&'t str),
    VariableReference(VariableReference<'t>),
}

impl<'t> VariableReference<'t> {
    /// Parses the text between the braces. The name may be used as a file name, so names that could escape a directory are
    /// rejected.
    fn parse(inner: &'t str) -> Option<Self> {
        let prefixes = [
            ("secret:", ReferenceKind::Secret),
            ("json:", ReferenceKind::Json),
            ("", ReferenceKind::Text),
        ];
        let mut prefixes = prefixes.into_iter();
        let (kind, rest) = prefixes.find_map(|(it, kind)| Some((kind, inner.strip_prefix(it)?)))?;
        let (name, default) = match rest.split_once(":-") {
            Some((name, default)) => (name, Some(default)),
            None => (rest, None),
        };
        is_valid_name(name).then_some(Self {
            kind,
            name,
            default,
        })
    }
}

impl fmt::Display for VariableReference<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = match self.kind {
            ReferenceKind::Text => "",
            ReferenceKind::Secret => "secret:",
            ReferenceKind::Json => "json:",
        };
        match self.default {
            Some(default) => write!(f, "${{{prefix}{}:-{default}}}", self.name),
            None => write!(f, "${{{prefix}{}}}", self.name),
        }
    }
}

/// Whether a reference can have this name.
pub fn is_valid_name(name: &str) -> bool {
    name.starts_with(|it: char| it.is_ascii_alphabetic() || it == '_')
        && name
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "_-.".contains(it))
}

/// Splits a string into literal text and references. Braces without a valid name count as literal text.
pub(crate) fn parse_segments(mut text: &str) -> Vec<TextSegment<'_>> {
    let mut segments = Vec::new();
    while let Some((before, after)) = text.split_once("${") {
        let reference = after.split_once('}');
        let reference =
            reference.and_then(|(inner, rest)| Some((VariableReference::parse(inner)?, rest)));
        text = match (before.strip_suffix('$'), reference) {
            (None, Some((reference, rest))) => {
                segments.extend([
                    TextSegment::Text(before),
                    TextSegment::VariableReference(reference),
                ]);
                rest
            }
            (escaped, _) => {
                segments.extend([
                    TextSegment::Text(escaped.unwrap_or(before)),
                    TextSegment::Text("${"),
                ]);
                after
            }
        };
    }
    segments.push(TextSegment::Text(text));
    segments.retain(|it| *it != TextSegment::Text(""));
    segments
}

/// Escapes each `${` that one of the `values` introduced into a rendered document, so that it is not treated as a reference
/// later.
pub fn escape_values<'v>(document: &mut Value, values: impl IntoIterator<Item = &'v str>) {
    // Match the pieces between quotes and backslashes, because JSON parsing changes a value at those characters.
    let pieces = values.into_iter().flat_map(|it| it.split(['"', '\\']));
    let pieces = pieces.filter(|it| needs_filling(it));
    let mut pieces: Vec<&str> = pieces.collect();
    pieces.sort_unstable_by_key(|it| std::cmp::Reverse(it.len()));
    if !pieces.is_empty() {
        escape_in(document, &pieces);
    }
}

fn escape_in(value: &mut Value, pieces: &[&str]) {
    match value {
        Value::String(text) => *text = escape_pieces(text, pieces),
        Value::Array(items) => items.iter_mut().for_each(|it| escape_in(it, pieces)),
        Value::Object(members) => members.values_mut().for_each(|it| escape_in(it, pieces)),
        _ => {}
    }
}

/// Text that a longer piece has matched is not searched again.
fn escape_pieces(text: &str, pieces: &[&str]) -> String {
    let Some((longest, others)) = pieces.split_first() else {
        return text.to_owned();
    };
    let between: Vec<String> = text
        .split(longest)
        .map(|it| escape_pieces(it, others))
        .collect();
    between.join(&longest.replace("${", "$${"))
}

/// The text with each reference replaced.
pub fn replace_references(text: &str, value: impl Fn(&VariableReference<'_>) -> String) -> String {
    let replace = |segment: TextSegment<'_>| match segment {
        TextSegment::Text(text) => text.to_owned(),
        TextSegment::VariableReference(reference) => value(&reference),
    };
    parse_segments(text).into_iter().map(replace).collect()
}

/// Replaces the references for which `value` returns a text. The others stay, and so do the escapes.
pub fn fill_in_some(
    text: &str,
    mut value: impl FnMut(&VariableReference<'_>) -> Option<String>,
) -> String {
    let mut filled = String::new();
    let mut literal = String::new();
    for segment in parse_segments(text) {
        match segment {
            TextSegment::Text(text) => literal.push_str(text),
            TextSegment::VariableReference(reference) => match value(&reference) {
                Some(value) => literal.push_str(&value),
                None => {
                    filled.push_str(&escape_literal(&std::mem::take(&mut literal)));
                    filled.push_str(&reference.to_string());
                }
            },
        }
    }
    filled + &escape_literal(&literal)
}

/// Fills in the values that a document itself gives its variables. Secrets stay references.
pub fn fill_in_defaults(document: &mut Value) {
    let Value::Object(defaults) = document[MANIFEST_KEY]["variables"].clone() else {
        return;
    };
    let default = |reference: &VariableReference<'_>| default_value(&defaults, reference);
    for_each_fillable(document, "", &mut |value, _| {
        let text = value.as_str().unwrap_or_default();
        let parsed = match parse_segments(text).as_slice() {
            [TextSegment::VariableReference(whole)] if whole.kind == ReferenceKind::Json => {
                default(whole).and_then(|json| serde_json::from_str(&json).ok())
            }
            _ => None,
        };
        *value = parsed.unwrap_or_else(|| fill_in_some(text, default).into());
    });
}

/// One of the document's strings, as [`fill_in_defaults`] would leave it.
pub fn text_with_defaults(document: &Value, text: &str) -> String {
    match &document[MANIFEST_KEY]["variables"] {
        Value::Object(defaults) => {
            fill_in_some(text, |reference| default_value(defaults, reference))
        }
        _ => text.to_owned(),
    }
}

fn default_value(
    defaults: &Map<String, Value>,
    reference: &VariableReference<'_>,
) -> Option<String> {
    if reference.kind == ReferenceKind::Secret || is_secret_variable(reference.name) {
        return None;
    }
    let published = defaults.get(reference.name).and_then(Value::as_str);
    published.or(reference.default).map(str::to_owned)
}

/// Returns a text that has no references, and that a node resolves to `text`.
pub fn escape_literal(text: &str) -> String {
    text.replace("${", "$${")
}

pub fn references_in(text: &str) -> impl Iterator<Item = VariableReference<'_>> {
    parse_segments(text)
        .into_iter()
        .filter_map(|segment| match segment {
            TextSegment::VariableReference(reference) => Some(reference),
            TextSegment::Text(_) => None,
        })
}

/// Visits, with its JSON pointer, each string in which a node fills in references. Keys, comments and
/// `$schema` are not among them.
pub fn for_each_fillable(
    value: &mut Value,
    pointer: &str,
    visit: &mut dyn FnMut(&mut Value, &str),
) {
    match value {
        Value::String(text) if text.contains("${") => visit(value, pointer),
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                for_each_fillable(item, &format!("{pointer}/{index}"), visit);
            }
        }
        Value::Object(members) => {
            for (key, member) in members {
                if key != "$schema" && !key.starts_with("@comment") {
                    for_each_fillable(member, &child_pointer(pointer, key), visit);
                }
            }
        }
        _ => {}
    }
}

/// The JSON pointer to a member of the object at `pointer`.
pub fn child_pointer(pointer: &str, key: &str) -> String {
    format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"))
}

pub fn has_reference(text: &str) -> bool {
    references_in(text).next().is_some()
}

/// Whether a node changes the text when it fills in references: it has one, or an escape.
pub fn needs_filling(text: &str) -> bool {
    text.contains("$${") || has_reference(text)
}

pub fn has_secret(text: &str) -> bool {
    let is_secret = |it: &TextSegment<'_>| matches!(it, TextSegment::VariableReference(it) if it.kind == ReferenceKind::Secret);
    parse_segments(text).iter().any(is_secret)
}
