//! Reads the template of a bundle from a fleet's stored files.

use krakend_bundle::files::StoredSources;
use krakend_bundle::{
    BundleManifest, RenderInputs, StoredTemplate, TemplateRecord, preview_digest,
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
        record: &TemplateRecord,
    ) -> Result<StoredTemplate, String> {
        let mut sources = StoredSources::default();
        for (name, file) in &manifest.sources {
            let content = self.file_content(file);
            let content = content.ok_or_else(|| format!("its file {name} is not stored"))?;
            sources.0.insert(name.clone(), content);
        }
        StoredTemplate::load(record, sources).map_err(|error| error.to_string())
    }

    /// Whether the document is what its template gives with these inputs. The publisher's word is
    /// not enough: an edited document would pass for a source that has served.
    pub(crate) fn is_rendering(
        &self,
        document: &Value,
        manifest: &BundleManifest,
        record: &TemplateRecord,
        inputs: &RenderInputs,
    ) -> bool {
        let render = || -> Option<Value> {
            let template = self.template(manifest, record).ok()?;
            let preview = template.previewer(inputs).ok()?.with_references().ok()??;
            serde_json::from_str(&preview.document).ok()
        };
        render().is_some_and(|rendered| preview_digest(&rendered) == preview_digest(document))
    }

    /// Rejects a document that was rendered with another value than the fleet's. That cannot be
    /// replaced afterwards.
    pub(crate) fn ensure_own_values(&self, inputs: &RenderInputs) -> Result<(), AdmissionError> {
        let own = self.state.fleet_variables(&self.fleet);
        let mut values = inputs.values.iter();
        match values.find(|(name, value)| own.get(*name).is_some_and(|own| own != *value)) {
            Some((name, _)) => Err(AdmissionError::RenderedWithOtherValue {
                fleet: self.fleet.clone(),
                name: name.clone(),
            }),
            None => Ok(()),
        }
    }
}
