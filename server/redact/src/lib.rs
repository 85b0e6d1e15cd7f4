//! Detects and redacts secrets in configurations and in text about them. All code that displays such content uses these rules.
//!
//! Detection relies on names, on the appearance of values, and on their position. It cannot recognise a secret that is named `x`
//! and looks like an ordinary word.

mod heuristics;
mod json;
mod names;
#[cfg(test)]
mod tests;
mod text;

pub use json::{find_placeholders, push_token, redact_json};
pub use names::{is_secret_name, may_name_secret};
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

/// Redacts text, such as backend names or a gateway's output, for readers who are not allowed to see the configuration.
pub fn without_secrets(text: &str) -> String {
    text::redact(text, text::SecretDetectionMode::Document, &mut |_| {
        placeholder(None)
    })
}
