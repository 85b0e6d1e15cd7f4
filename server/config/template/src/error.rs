//! The error of parsing or rendering a template, with its position.

use std::fmt;

/// A line of a source file, counted from 1.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SourcePosition {
    pub file: String,
    pub line: usize,
}

impl fmt::Display for SourcePosition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.file, self.line)
    }
}

/// Why a template could not be parsed or rendered. The message never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{position}: {kind}")]
pub struct TemplateError {
    pub position: SourcePosition,
    pub kind: TemplateErrorKind,
}

impl TemplateError {
    pub(crate) fn new(file: &str, line: usize, kind: TemplateErrorKind) -> Self {
        let file = file.to_owned();
        let position = SourcePosition { file, line };
        Self { position, kind }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateErrorKind {
    /// The text is not a valid template.
    #[error("{0}")]
    Syntax(String),
    /// The name of a function that Sprig has and this crate does not.
    #[error(
        "the Sprig function `{0}` is not supported; compute the value beforehand and pass it in a setting or a variable"
    )]
    UnsupportedFunction(String),
    /// An action failed while rendering.
    #[error("{0}")]
    Execution(String),
    /// Go would continue rendering here, but this crate supports only UTF-8 strings and reads only the files that its
    /// `TemplateHost` allows.
    #[error("{0}")]
    UnusableText(String),
    /// The template exceeded a bound on time, depth or size. The message names the bound.
    #[error("{0}")]
    Limit(String),
}

/// A result whose error has no position yet. The executor adds the position of the current node.
pub(crate) type Result<T, E = TemplateErrorKind> = std::result::Result<T, E>;

pub(crate) fn execution_error(message: impl Into<String>) -> TemplateErrorKind {
    TemplateErrorKind::Execution(message.into())
}
