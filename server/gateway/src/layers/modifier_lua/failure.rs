//! What a script's error means for the client.

use http::{HeaderValue, StatusCode};
use mlua::Error;

use super::options::Options;
use crate::engine::Refusal;

/// Stands between the parts of a `custom_error`, as in KrakenD: scripts may catch one and raise it again.
pub const SEPARATOR: &str = " || ";

/// The part of a script that ran.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Sources,
    Pre,
    Post,
}

/// An error as scripts see it, without what only a developer of this program reads.
pub fn text(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => text(cause),
        Error::RuntimeError(text) | Error::MemoryError(text) => {
            let end = text.find("\nstack traceback:").unwrap_or(text.len());
            text[..end].to_owned()
        }
        Error::SyntaxError { message, .. } => message.clone(),
        other => other.to_string(),
    }
}

/// The answer instead of the backends'.
pub fn refusal(error: &Error, part: Part, options: &Options) -> Refusal {
    let text = text(error);
    let (line, said) = line_of(&text);
    let mut parts = said.split(SEPARATOR);
    let message = parts.next().unwrap_or_default();
    let Some(status) = parts.next() else {
        let place = line.map(|line| options.place(part, line));
        let place = place.map_or(String::new(), |place| format!(" ({place})"));
        let message = format!("{message}{place}");
        return Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, message);
    };
    let status = status.parse().ok().map(StatusCode::from_u16);
    let status = status.and_then(Result::ok);
    let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut refusal = Refusal::new(status, message.to_owned());
    let content_type = parts.next().map(HeaderValue::from_str);
    refusal.content_type = content_type.and_then(Result::ok);
    refusal
}

/// `<string>:3: text` as 3 and the text.
pub fn line_of(text: &str) -> (Option<usize>, &str) {
    let after = text.strip_prefix("<string>:");
    match after.and_then(|after| after.split_once(':')) {
        Some((line, said)) => (line.parse().ok(), said.trim()),
        None => (None, text),
    }
}
