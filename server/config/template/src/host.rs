//! The interface through which a template reads variables and partials.

use std::fmt;

/// Supplies the inputs that KrakenD takes from its environment and file system.
pub trait TemplateHost {
    /// Returns a variable's value for `env` and `expandenv`. KrakenD treats an unset variable as empty text.
    fn variable(&mut self, name: &str) -> TemplateVariable;

    /// The text for `include`.
    ///
    /// `Ok(None)` means that there is no such file: it renders as empty text, as in KrakenD, and
    /// is recorded. `Err` ends the rendering with an execution error that carries the message.
    fn include(&mut self, name: &str) -> Result<Option<String>, String>;
}

#[derive(Clone, PartialEq, Eq)]
pub enum TemplateVariable {
    Plain(String),
    /// Kept out of error messages and listed in [`RenderOutput::secrets`](crate::Rendering::secrets).
    Secret(String),
    /// Stands for a value that is not known yet, and behaves as its text.
    /// See [`RenderOptions::placeholders_are_empty`](crate::RenderOptions::placeholders_are_empty).
    Placeholder(String),
}

impl fmt::Debug for TemplateVariable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain(text) => formatter.debug_tuple("Plain").field(text).finish(),
            Self::Secret(_) => formatter.write_str("Secret(..)"),
            Self::Placeholder(text) => formatter.debug_tuple("Placeholder").field(text).finish(),
        }
    }
}
