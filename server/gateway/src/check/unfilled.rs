//! Detects unsubstituted variables and unrendered template actions.

use krakend_document::NamespaceEffect;
use krakend_redact::push_token;
use serde_json::Value;

use super::linter::{ConfigLinter, ConfigObject, is_comment};
use super::protections::FindingScope;

/// A variable or template action that was left in a string instead of its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnfilledPlaceholder<'t> {
    /// A variable as it is written, such as `$PORT` or `${PORT}`.
    Variable(&'t str),
    /// A template action, `{{ … }}`.
    Template,
}

impl UnfilledPlaceholder<'_> {
    /// Describes the placeholder and how to fix it.
    pub fn message(self) -> String {
        match self {
            UnfilledPlaceholder::Variable(name) => format!(
                "an unsubstituted variable: `{name}`; write its value, or leave it to the nodes: \"${{NAME}}\" (\"${{json:NAME}}\" for a number), which those of a fleet fill in"
            ),
            UnfilledPlaceholder::Template => {
                "an unrendered template: set FC_ENABLE=1 for `run` and `check`, or publish its directory (`config publish DIR`)".to_owned()
            }
        }
    }
}

/// The first variable or template in a text.
pub fn variable_in(text: &str) -> Option<UnfilledPlaceholder<'_>> {
    if text.contains("{{") {
        return Some(UnfilledPlaceholder::Template);
    }
    text.match_indices('$')
        .find_map(|(offset, _)| variable_at(&text[offset..]))
}

/// The variable at the start of `text`.
pub fn variable_at(text: &str) -> Option<UnfilledPlaceholder<'_>> {
    let rest = text.strip_prefix('$')?;
    let inner = rest.strip_prefix('{').unwrap_or(rest);
    let length = inner
        .find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .unwrap_or(inner.len());
    let name = &inner[..length];
    if !name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
        return None;
    }
    let braced = inner.len() < rest.len();
    let end = if braced {
        // Include any default after the name, as in `${PORT:-8080}`.
        text.find('}')? + 1
    } else {
        1 + length
    };
    Some(UnfilledPlaceholder::Variable(&text[..end]))
}

/// Warns of every string at or below `pointer` that still holds a template action or a `${NAME}`.
pub fn check_placeholders(linter: &mut ConfigLinter, value: &Value, pointer: &mut String) {
    let is_endpoint_list = pointer == "/endpoints";
    let mut descend = |linter: &mut ConfigLinter, token: &str, child: &Value| {
        let length = pointer.len();
        push_token(pointer, token);
        check_placeholders(linter, child, pointer);
        pointer.truncate(length);
    };
    match value {
        Value::Object(members) => {
            for (name, child) in members.iter().filter(|(name, _)| !is_comment(name)) {
                descend(linter, name, child);
            }
        }
        Value::Array(items) => {
            for (index, child) in items.iter().enumerate() {
                let scope = match ConfigObject::new(child, format!("/endpoints/{index}")) {
                    Some(endpoint) if is_endpoint_list => FindingScope::endpoint(&endpoint),
                    _ => {
                        descend(linter, &index.to_string(), child);
                        continue;
                    }
                };
                linter.with_scope(scope, |linter| descend(linter, &index.to_string(), child));
            }
        }
        Value::String(text) if has_action(text) => {
            let message = "this value holds a template action ({{ … }}), which is served literally unless the gateway has FC_ENABLE=1; set that for `run`, or publish the file's directory with it (`FC_ENABLE=1 config publish DIR`)";
            report(linter, "unrendered-template", pointer, message);
        }
        // A host with a variable has a finding of its own.
        Value::String(text) if has_braced_variable(text) && !pointer.contains("/host/") => {
            let message = "this value holds a ${NAME}, which is served literally; only the nodes of a fleet fill in references";
            report(linter, "unfilled-variable", pointer, message);
        }
        _ => {}
    }
}

/// In a check of callers the literal text is a key or a password that anybody can guess.
fn report(linter: &mut ConfigLinter, code: &'static str, pointer: &str, message: &str) {
    let namespace = pointer.split_once("/extra_config/").map(|(_, rest)| rest);
    let namespace = namespace.and_then(|rest| rest.split('/').next());
    let effect = namespace.map(|name| NamespaceEffect::of(&name.replace("~1", "/")));
    if matches!(
        effect,
        Some(NamespaceEffect::Access | NamespaceEffect::Rule)
    ) {
        linter.warn_dropped_protection(code, pointer.to_owned(), message);
    } else {
        linter.warn_at_value(code, pointer.to_owned(), message);
    }
}

/// Whether the text contains a template action. `{{` alone is not enough: it also opens nested Lua tables, and KrakenD's own URL
/// parameters are written as `{{.Name}}`.
fn has_action(text: &str) -> bool {
    const FUNCTIONS: [&str; 5] = ["env", "expandenv", "include", "marshal", "template"];
    let ends_word = |c: char| !c.is_alphanumeric() && !"._$\"`".contains(c);
    let actions = text
        .split("{{")
        .skip(1)
        .filter_map(|rest| rest.split_once("}}"));
    let mut words = actions.flat_map(|(action, _)| action.split(ends_word));
    let is_setting = |word: &str| {
        let path = word.trim_start_matches('$').strip_prefix('.');
        path.is_some_and(|it| it.starts_with(char::is_lowercase) && it.contains('.'))
    };
    words.any(|word| FUNCTIONS.contains(&word) || is_setting(word))
}

fn has_braced_variable(text: &str) -> bool {
    let mut starts = text.match_indices("${");
    starts.any(|(offset, _)| variable_at(&text[offset..]).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_and_templates_are_told_from_text() {
        for (text, found) in [
            ("$PORT,", Some(UnfilledPlaceholder::Variable("$PORT"))),
            (
                "http://${HOST:-a}:80",
                Some(UnfilledPlaceholder::Variable("${HOST:-a}")),
            ),
            ("{{ .port }}", Some(UnfilledPlaceholder::Template)),
            ("costs 5$", None),
            ("$1.00 ${", None),
        ] {
            assert_eq!(variable_in(text), found, "{text}");
        }
    }
}
