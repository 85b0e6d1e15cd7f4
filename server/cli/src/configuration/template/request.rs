//! The inputs for rendering a template.

use std::{collections::BTreeMap, path::Path};

use crate::{client::ApiClient, variables::FleetValues};

/// A template that is to be published.
pub struct TemplateRenderRequest<'r> {
    pub client: &'r ApiClient,
    pub fleet: &'r str,
    pub dir: &'r Path,
    pub main: &'r str,
    pub text: &'r str,
    /// The variable values given with `--var`.
    pub values: &'r BTreeMap<String, String>,
    pub fleet_values: &'r FleetValues,
    /// The preview-only values given with `--example`.
    pub examples: &'r BTreeMap<String, String>,
    /// Whether nodes substitute `${NAME}` in the template's text. If false, it is literal text, unless the template refers to a
    /// secret.
    pub has_references: bool,
    pub allows_gaps: bool,
}
