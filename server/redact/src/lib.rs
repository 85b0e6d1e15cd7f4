//! What in a configuration, and in texts about one, is a secret. The one rule for everybody who shows them.
//!
//! It goes by names, by what secrets look like, and by where they stand. It cannot know a secret that is called `x` and looks like
//! a word.

mod heuristics;
mod json;
mod names;
#[cfg(test)]
mod tests;
mod text;

pub use json::{find_placeholders, push_token, redact_json};
pub use names::{is_secret_name, may_name_secret};
pub use text::redact_text;

/// Gives what stands in the place of a secret.
pub type SecretReplacer<'m> = &'m mut dyn FnMut(&str) -> String;

/// How every placeholder begins, also those of earlier versions.
pub const PLACEHOLDER_PREFIX: &str = "(hidden";
const PLACEHOLDER: &str = "(hidden secret";

/// What readers see in the place of a secret; a number tells several apart.
pub fn placeholder(number: Option<usize>) -> String {
    match number {
        Some(number) => format!("{PLACEHOLDER} {number})"),
        None => format!("{PLACEHOLDER})"),
    }
}

/// Whether a text holds such a placeholder, or is one as earlier versions wrote it.
pub fn is_placeholder(text: &str) -> bool {
    text.contains(PLACEHOLDER) || text == "(hidden)" || text.starts_with("(hidden, value ")
}

/// A text for readers who may not see the configuration: names of backends, a gateway's words.
pub fn without_secrets(text: &str) -> String {
    text::redact(text, text::SecretDetectionMode::Document, &mut |_| {
        placeholder(None)
    })
}
