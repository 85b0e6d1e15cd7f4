//! Which file is a template's main file, and where its settings, partials and templates are.

use krakend_document::Format;
use serde::{Deserialize, Serialize};

/// KrakenD's `-c` and `FC_*` variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Layout {
    pub main: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partials: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub templates: Option<String>,
    /// `FC_OUT`, whose extension gives the format of the result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
}

/// An environment variable, unless it is empty.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Layout {
    /// Whether the environment turns templates on. As in KrakenD, any value does, even `0`.
    pub fn is_enabled() -> bool {
        variable("FC_ENABLE").is_some()
    }

    /// The layout that the `FC_*` variables describe.
    pub fn from_environment(main: impl Into<String>) -> Self {
        Self {
            main: main.into(),
            settings: variable("FC_SETTINGS"),
            partials: variable("FC_PARTIALS"),
            templates: variable("FC_TEMPLATES"),
            output: variable("FC_OUT"),
        }
    }

    /// The format of the rendered text. Without `FC_OUT` KrakenD expects JSON, which is also valid YAML.
    pub fn format(&self) -> Format {
        Format::of_path(self.output.as_ref().unwrap_or(&self.main))
    }
}
