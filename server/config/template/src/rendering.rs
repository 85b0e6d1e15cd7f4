//! The options and the result of one rendering.

use std::fmt;
use std::time::Duration;

use crate::SourcePosition;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenderOptions {
    /// Treats a value that is exactly a placeholder as the empty string in conditions, defaults,
    /// `eq` and `ne`. Rendering with and without this option shows both sides of a condition.
    pub placeholders_are_empty: bool,
    /// Lets unsupported functions return this text. The output is then wrong, but shows which inputs are read or missing.
    pub unsupported_result: Option<&'static str>,
    pub timeout: Duration,
    pub max_output_bytes: usize,
}

impl Default for RenderOptions {
    fn default() -> Self {
        Self {
            placeholders_are_empty: false,
            unsupported_result: None,
            timeout: Duration::from_secs(10),
            max_output_bytes: 16 << 20,
        }
    }
}

#[derive(Clone, Default, PartialEq, Eq)]
pub struct RenderOutput {
    pub text: String,
    /// The first distinct positions at which `<no value>` was printed.
    pub missing_values: Vec<SourcePosition>,
    /// The first distinct calls of `include` that found no file.
    pub missing_includes: Vec<MissingInclude>,
    /// The first distinct uses of `.NAME` for which there is no settings file.
    pub missing_settings: Vec<SettingsReference>,
    /// The non-empty secrets that were read, and the strings that functions derived from them.
    pub secrets: Vec<DerivedSecret>,
}

/// Omits the text if it may contain a secret.
impl fmt::Debug for RenderOutput {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("RenderOutput");
        if self.secrets.is_empty() {
            fields.field("text", &self.text);
        }
        fields
            .field("missing_values", &self.missing_values)
            .field("missing_includes", &self.missing_includes)
            .field("missing_settings", &self.missing_settings)
            .field("secrets", &self.secrets)
            .finish()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingInclude {
    /// The argument of `include`, with secrets replaced as in error messages.
    pub name: String,
    pub position: SourcePosition,
}

/// A use of `.NAME`, which stands for the settings file `NAME.json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsReference {
    pub name: String,
    pub position: SourcePosition,
}

/// A secret, or a string that a function computed from one.
#[derive(Clone, PartialEq, Eq)]
pub struct DerivedSecret {
    pub value: String,
    /// The name of the variable that the secret came from.
    pub variable: String,
}

impl fmt::Debug for DerivedSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("DerivedSecret")
            .field("variable", &self.variable)
            .finish_non_exhaustive()
    }
}
