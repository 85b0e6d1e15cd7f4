//! The parts of a version that follow from rendering its template, and the way back from a
//! version's files to that template.

use std::collections::BTreeMap;

use crate::files::{FileSource, StoredSources};
use crate::{
    FlexibleConfig, FlexibleConfigError, NodeRendering, PreviewError, RenderInputs, TemplateLayout,
    TemplatePreview, TemplatePreviewer, TemplateRecord, preview_digest,
};

/// A rendered template's share of the manifest.
pub struct TemplateVersion {
    /// The content of [`TemplateRecord::FILE`].
    pub record: String,
    pub render: Option<NodeRendering>,
    pub variables: Option<BTreeMap<String, String>>,
    /// Whether other values can make the template refer to other files.
    pub depends_on_values: bool,
}

impl TemplatePreviewer<'_> {
    /// Whether every variable that the template computes with is among these.
    pub fn computes_only_with(&self, values: &BTreeMap<String, String>) -> bool {
        let computed = self.computed_variables();
        !computed.is_empty() && computed.iter().all(|name| values.contains_key(*name))
    }

    /// `values` are those that the publisher has given, as opposed to those from its environment.
    ///
    /// # Errors
    /// The preview of a template that each node renders is not JSON.
    pub fn to_version(
        &self,
        preview: &TemplatePreview,
        values: &BTreeMap<String, String>,
        allows_gaps: bool,
    ) -> Result<TemplateVersion, serde_json::Error> {
        let layout = self.flexible.layout();
        let digest = serde_json::from_str(&preview.document).map(|parsed| preview_digest(&parsed));
        let mut record = TemplateRecord {
            layout: layout.clone(),
            allow_warnings: allows_gaps,
            unquoted_variables: self.unquoted_variables(),
            rendered_sha256: digest.as_ref().ok().cloned(),
            rendered_with: None,
        };
        let mut render = None;
        let mut variables = values;
        if let Some(required) = &preview.required_on_nodes {
            variables = self.known();
            render = Some(NodeRendering {
                layout: layout.clone(),
                required: required.clone(),
                fills_references: self.keeps_own_references,
                allows_gaps,
                preview_sha256: digest?,
            });
        } else if !self.computed_variables().is_empty() {
            record.rendered_with = Some(RenderInputs {
                values: self.known().clone(),
                fills_references: self.keeps_own_references,
            });
        }
        Ok(TemplateVersion {
            depends_on_values: preview.has_references || record.rendered_with.is_some(),
            record: format!("{:#}\n", serde_json::to_value(record)?),
            render,
            variables: preview.has_references.then(|| variables.clone()),
        })
    }
}

/// The template of a version.
pub struct StoredTemplate {
    flexible: FlexibleConfig,
    sources: StoredSources,
}

#[derive(Debug, thiserror::Error)]
pub enum StoredTemplateError {
    #[error("the template's main file cannot be read: {0}")]
    MainFile(#[from] std::io::Error),
    #[error(transparent)]
    Load(#[from] FlexibleConfigError),
}

impl StoredTemplate {
    /// # Errors
    /// A file is missing, or cannot be parsed.
    pub fn load(
        layout: &TemplateLayout,
        sources: StoredSources,
    ) -> Result<Self, StoredTemplateError> {
        let main = sources.read_text(&layout.main)?;
        Ok(Self {
            flexible: FlexibleConfig::load(layout, &main, &sources)?,
            sources,
        })
    }

    /// Whether the template may read this variable.
    pub fn reads(&self, name: &str) -> bool {
        self.flexible.reads_variable(name)
    }

    /// # Errors
    /// The values have a secret.
    pub fn previewer(&self, inputs: &RenderInputs) -> Result<TemplatePreviewer<'_>, PreviewError> {
        TemplatePreviewer::new(
            &self.flexible,
            &self.sources,
            &inputs.values,
            &|_| None,
            inputs.fills_references,
        )
    }
}
