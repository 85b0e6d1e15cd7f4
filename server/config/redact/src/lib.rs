//! Detects and redacts secrets in configurations and in text about them. All code that displays such content uses these rules.
//!
//! Detection relies on names, on the appearance of values, and on their position. It cannot recognise a secret that is named `x`
//! and looks like an ordinary word, so [`redact_configuration`] also hides every literal where credentials go.

mod heuristics;
mod json;
mod literals;
mod names;
mod script;
#[cfg(test)]
mod tests;
mod text;

pub use json::{find_placeholders, push_token, redact_configuration, redact_json};
pub use names::{is_secret_name, is_secret_parameter, may_name_secret};
pub use text::redact_text;

/// A callback that returns the replacement text for a secret.
pub type SecretReplacer<'m> = &'m mut dyn FnMut(&str) -> String;

/// The prefix of every placeholder, including those written by earlier releases.
pub const PLACEHOLDER_PREFIX: &str = "(hidden";
const PLACEHOLDER: &str = "(hidden secret";

/// The text that is shown instead of a secret. The optional number distinguishes several secrets.
pub fn placeholder(number: Option<usize>) -> String {
    match number {
        Some(number) => format!("{PLACEHOLDER} {number})"),
        None => format!("{PLACEHOLDER})"),
    }
}

/// Whether the text contains a placeholder for a secret, or is one in the format of earlier releases.
pub fn is_placeholder(text: &str) -> bool {
    text.contains(PLACEHOLDER) || text == "(hidden)" || text.starts_with("(hidden, value ")
}

/// Whether a value that should be a secret is a placeholder, a variable or a template instead.
pub fn is_unfilled(text: &str) -> bool {
    text.contains("${") || text.contains("{{") || is_placeholder(text)
}

/// Redacts text, such as backend names or a gateway's output, for readers who are not allowed to see the configuration.
pub fn without_secrets(text: &str) -> String {
    text::redact(text, text::SecretDetectionMode::Document, &mut |_| {
        placeholder(None)
    })
}

/// Redacts a backend's `url_pattern` for statistics, samples and incidents. Any query parameter can be a key, so only plain values
/// are kept: an endpoint's parameters, short numbers and short lower-case words, which tell backends such as `?action=list` apart.
pub fn redact_url_pattern(pattern: &str) -> String {
    let pattern = without_secrets(pattern);
    let hide_uuids = |path| literals::redact_uuids(path, &mut |_| placeholder(None));
    let Some((path, query)) = pattern.split_once('?') else {
        return hide_uuids(&pattern);
    };
    let path = hide_uuids(path);
    let is_plain = |value: &str| {
        let is_word = |it: &str| it.len() <= 16 && it.bytes().all(|it| it.is_ascii_lowercase());
        let is_number = |it: &str| it.len() <= 4 && it.bytes().all(|it| it.is_ascii_digit());
        let is_parameter = value.starts_with('{') && value.ends_with('}');
        is_parameter
            || value
                .split([',', '_', '-', '.'])
                .all(|it| is_word(it) || is_number(it))
    };
    let is_key_name = |name: &str| {
        ["key", "pin", "sig"]
            .iter()
            .any(|it| name.eq_ignore_ascii_case(it))
    };
    let parameters = query.split('&').map(|it| match it.split_once('=') {
        Some((name, value))
            if !is_plain(value) || (is_key_name(name) && !value.starts_with('{')) =>
        {
            format!("{name}={}", placeholder(None))
        }
        None if !is_plain(it) => placeholder(None),
        _ => it.to_owned(),
    });
    format!("{path}?{}", Vec::from_iter(parameters).join("&"))
}
