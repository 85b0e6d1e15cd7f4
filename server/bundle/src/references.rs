//! `${NAME}`, `${NAME:-default}`, `${secret:NAME}` and `${json:NAME}` in a text; `$${` stands for `${` itself.

use std::fmt;

use serde_json::Value;

/// What a reference stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    /// A text that never leaves the node.
    Secret,
    /// A number, a boolean, a list or an object. It takes the place of the whole string.
    Json,
}

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference<'t> {
    pub kind: Kind,
    pub name: &'t str,
    pub default: Option<&'t str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part<'t> {
    Text(&'t str),
    Reference(Reference<'t>),
}

impl<'t> Reference<'t> {
    /// From what stands between the braces. A name may be that of a file, so it cannot lead out of a directory.
    fn read(inner: &'t str) -> Option<Self> {
        let prefixes = [
            ("secret:", Kind::Secret),
            ("json:", Kind::Json),
            ("", Kind::Text),
        ];
        let mut prefixes = prefixes.into_iter();
        let (kind, rest) = prefixes.find_map(|(it, kind)| Some((kind, inner.strip_prefix(it)?)))?;
        let (name, default) = match rest.split_once(":-") {
            Some((name, default)) => (name, Some(default)),
            None => (rest, None),
        };
        is_name(name).then_some(Self {
            kind,
            name,
            default,
        })
    }
}

impl fmt::Display for Reference<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = match self.kind {
            Kind::Text => "",
            Kind::Secret => "secret:",
            Kind::Json => "json:",
        };
        match self.default {
            Some(default) => write!(f, "${{{prefix}{}:-{default}}}", self.name),
            None => write!(f, "${{{prefix}{}}}", self.name),
        }
    }
}

/// Whether a reference can have this name.
pub(crate) fn is_name(name: &str) -> bool {
    name.starts_with(|it: char| it.is_ascii_alphabetic() || it == '_')
        && name
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "_-.".contains(it))
}

/// Braces that hold no name are text.
pub(crate) fn parts(mut text: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    while let Some((before, after)) = text.split_once("${") {
        let reference = after.split_once('}');
        let reference = reference.and_then(|(inner, rest)| Some((Reference::read(inner)?, rest)));
        text = match (before.strip_suffix('$'), reference) {
            (None, Some((reference, rest))) => {
                parts.extend([Part::Text(before), Part::Reference(reference)]);
                rest
            }
            (escaped, _) => {
                parts.extend([Part::Text(escaped.unwrap_or(before)), Part::Text("${")]);
                after
            }
        };
    }
    parts.push(Part::Text(text));
    parts.retain(|it| *it != Part::Text(""));
    parts
}

/// Escapes each `${` that one of the `values` brought into a rendered document, so that filling in references leaves it as it is.
pub fn escape_values<'v>(document: &mut Value, values: impl IntoIterator<Item = &'v str>) {
    // Around quotes and backslashes a value differs from its parsed form.
    let pieces = values.into_iter().flat_map(|it| it.split(['"', '\\']));
    let pieces = pieces.filter(|it| has_reference(it) || it.contains("$${"));
    let mut pieces: Vec<&str> = pieces.collect();
    pieces.sort_unstable_by_key(|it| std::cmp::Reverse(it.len()));
    if !pieces.is_empty() {
        escape_in(document, &pieces);
    }
}

fn escape_in(value: &mut Value, pieces: &[&str]) {
    match value {
        Value::String(text) => *text = escaped(text, pieces),
        Value::Array(items) => items.iter_mut().for_each(|it| escape_in(it, pieces)),
        Value::Object(members) => members.values_mut().for_each(|it| escape_in(it, pieces)),
        _ => {}
    }
}

/// Text that a longer piece has matched is not searched again.
fn escaped(text: &str, pieces: &[&str]) -> String {
    let Some((longest, others)) = pieces.split_first() else {
        return text.to_owned();
    };
    let between: Vec<String> = text.split(longest).map(|it| escaped(it, others)).collect();
    between.join(&longest.replace("${", "$${"))
}

/// The text with each reference replaced.
pub fn replace_references(text: &str, value: impl Fn(&Reference<'_>) -> String) -> String {
    let replace = |part: Part<'_>| match part {
        Part::Text(text) => text.to_owned(),
        Part::Reference(reference) => value(&reference),
    };
    parts(text).into_iter().map(replace).collect()
}

pub fn has_reference(text: &str) -> bool {
    parts(text)
        .iter()
        .any(|it| matches!(it, Part::Reference(_)))
}

pub fn has_secret(text: &str) -> bool {
    let is_secret = |it: &Part<'_>| matches!(it, Part::Reference(it) if it.kind == Kind::Secret);
    parts(text).iter().any(is_secret)
}
