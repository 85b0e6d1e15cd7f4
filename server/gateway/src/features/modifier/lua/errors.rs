//! Converts a script's error into the error response for the client.

use std::fmt::Display;

use http::{HeaderValue, StatusCode};
use mlua::Error;

use super::options::LuaScriptOptions;
use super::value_tree::ValueTreeError;
use super::vm::MAX_MEMORY_BYTES;
use crate::base::memory_budget::MemoryBudgetError;
use crate::upstream::client::RejectionError;

/// Separates the fields of a `custom_error`. It matches KrakenD's, because scripts may catch such an error and raise it again.
pub const SEPARATOR: &str = " || ";

/// The section of a script that was running: `sources`, `pre` or `post`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptSection {
    Sources,
    Pre,
    Post,
}

/// The error of a script that has reached one of the gateway's limits.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct ScriptLimitError(String);

/// Creates the error for a limit. Its text has the format of a `custom_error`, so that the client gets `status`.
pub fn limit_error(message: impl Display, status: StatusCode) -> Error {
    let status = status.as_u16();
    Error::external(ScriptLimitError(format!("{message}{SEPARATOR}{status}")))
}

/// Creates the error for data that does not fit into the buffer budget.
pub fn budget_error(message: impl Display, error: MemoryBudgetError) -> Error {
    match error {
        MemoryBudgetError::Exhausted => limit_error(message, StatusCode::SERVICE_UNAVAILABLE),
        MemoryBudgetError::TooLarge(_) => limit_error(message, StatusCode::INTERNAL_SERVER_ERROR),
    }
}

impl From<ValueTreeError> for Error {
    fn from(error: ValueTreeError) -> Self {
        match error {
            ValueTreeError::Budget(cause) => budget_error(error, cause),
            _ => limit_error(error, StatusCode::INTERNAL_SERVER_ERROR),
        }
    }
}

fn is_limit(error: &Error) -> bool {
    match error {
        Error::CallbackError { cause, .. } => is_limit(cause),
        Error::ExternalError(error) => error.is::<ScriptLimitError>(),
        other => matches!(other, Error::MemoryError(_)),
    }
}

/// Returns an error's message as scripts see it, without the stack traceback and mlua's wrappers.
pub fn error_text(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => error_text(cause),
        Error::MemoryError(_) => format!(
            "not enough memory: a script may use {} MiB, and no more than the gateway's max_buffer_bytes",
            MAX_MEMORY_BYTES >> 20
        ),
        Error::RuntimeError(text) => {
            let end = text.find("\nstack traceback:").unwrap_or(text.len());
            text[..end].to_owned()
        }
        Error::SyntaxError { message, .. } => message.clone(),
        other => other.to_string(),
    }
}

/// Converts a script error into the rejection that the client gets instead of the backends' response.
pub fn rejection(
    error: &Error,
    section: ScriptSection,
    options: &LuaScriptOptions,
) -> RejectionError {
    let mut rejection = rejection_from_text(&error_text(error), section, options);
    rejection.is_gateway_limit = is_limit(error);
    rejection
}

fn rejection_from_text(
    text: &str,
    section: ScriptSection,
    options: &LuaScriptOptions,
) -> RejectionError {
    let (line, detail) = split_line_number(text);
    let mut parts = detail.split(SEPARATOR);
    let message = parts.next().unwrap_or_default();
    let Some(status) = parts.next() else {
        let location = line.map(|line| options.format_location(section, line));
        let location = location.map_or(String::new(), |location| format!(" ({location})"));
        let message = format!("{message}{location}");
        return RejectionError::new(StatusCode::INTERNAL_SERVER_ERROR, message);
    };
    let status = status.parse().ok().map(StatusCode::from_u16);
    let status = status.and_then(Result::ok);
    let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut rejection = RejectionError::new(status, message.to_owned());
    let content_type = parts.next().map(HeaderValue::from_str);
    rejection.content_type = content_type.and_then(Result::ok);
    rejection
}

/// Splits `<string>:3: text` into the line number and the text.
pub fn split_line_number(text: &str) -> (Option<usize>, &str) {
    let after = text.strip_prefix("<string>:");
    match after.and_then(|after| after.split_once(':')) {
        Some((line, detail)) => (line.parse().ok(), detail.trim()),
        None => (None, text),
    }
}
