//! Which file is a template's main file, and where its settings, partials and templates are.

use krakend_document::ConfigFormat;
use serde::{Deserialize, Serialize};

/// The locations of a template's files, as given by KrakenD's `-c` flag and `FC_*` variables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TemplateLayout {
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
fn non_empty_env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl TemplateLayout {
    /// Whether the environment turns templates on. As in KrakenD, any value does, even `0`.
    pub fn is_enabled() -> bool {
        non_empty_env("FC_ENABLE").is_some()
    }

    /// The layout that the `FC_*` variables describe.
    pub fn from_environment(main: impl Into<String>) -> Self {
        Self {
            main: main.into(),
            settings: non_empty_env("FC_SETTINGS"),
            partials: non_empty_env("FC_PARTIALS"),
            templates: non_empty_env("FC_TEMPLATES"),
            output: non_empty_env("FC_OUT"),
        }
    }

    /// The format of the rendered text. Without `FC_OUT` KrakenD expects JSON, which is also valid YAML.
    pub fn format(&self) -> ConfigFormat {
        ConfigFormat::from_path(self.output.as_ref().unwrap_or(&self.main))
    }
}
