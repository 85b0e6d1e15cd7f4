//! Reads the template of a bundle from a fleet's stored files.

use std::collections::BTreeMap;

use krakend_bundle::files::StoredSources;
use krakend_bundle::{
    BundleManifest, RenderInputs, StoredTemplate, TemplateLayout, TemplateRecord, preview_digest,
};
use serde_json::Value;

use crate::{AdmissionError, FleetComposer};

impl FleetComposer {
    pub(crate) fn template_record(&self, manifest: &BundleManifest) -> Option<TemplateRecord> {
        let stored = self.file_content(manifest.sources.get(TemplateRecord::FILE)?)?;
        serde_json::from_slice(&stored).ok()
    }

    pub(crate) fn template(
        &self,
        manifest: &BundleManifest,
        layout: &TemplateLayout,
    ) -> Result<StoredTemplate, String> {
        let mut sources = StoredSources::default();
        for (name, file) in &manifest.sources {
            let content = self.file_content(file);
            let content = content.ok_or_else(|| format!("its file {name} is not stored"))?;
            sources.0.insert(name.clone(), content);
        }
        StoredTemplate::load(layout, sources).map_err(|error| error.to_string())
    }

    /// Rejects a rendering that lacks one of the fleet's values. They cannot be put in afterwards.
    pub(crate) fn ensure_own_values(
        &self,
        template: &StoredTemplate,
        values: &BTreeMap<String, String>,
    ) -> Result<(), AdmissionError> {
        let mut own = self.state.fleet_variables(&self.fleet).iter();
        match own.find(|(name, value)| template.reads(name) && values.get(*name) != Some(value)) {
            Some((name, _)) => Err(AdmissionError::RenderedWithOtherValue {
                fleet: self.fleet.clone(),
                name: name.clone(),
            }),
            None => Ok(()),
        }
    }
}

/// Whether the document is what the template gives with these inputs. The publisher's word is not
/// enough: an edited document would pass for a source that has served.
pub fn is_rendering(document: &Value, template: &StoredTemplate, inputs: &RenderInputs) -> bool {
    let render = || -> Option<Value> {
        let preview = template.previewer(inputs).ok()?.with_references().ok()??;
        serde_json::from_str(&preview.document).ok()
    };
    render().is_some_and(|rendered| preview_digest(&rendered) == preview_digest(document))
}
