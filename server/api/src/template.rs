//! API types for rendering a KrakenD flexible configuration.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Body of `POST /v1/fleets/{fleet}/render`: a flexible configuration. Paths are relative to one directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Template {
    /// The file that KrakenD starts from.
    pub main: String,
    /// The directories of `FC_SETTINGS`, `FC_PARTIALS` and `FC_TEMPLATES`.
    #[serde(default)]
    pub settings: Option<String>,
    #[serde(default)]
    pub partials: Option<String>,
    #[serde(default)]
    pub templates: Option<String>,
    /// Texts by path.
    pub files: BTreeMap<String, String>,
    /// All that `env` sees; the node's own environment is not passed on.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
}

/// What KrakenD made of a template.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Rendered {
    /// As it was written to `FC_OUT`; it is not checked.
    pub text: String,
    /// Which KrakenD, on which node.
    pub by: String,
}
