//! Loads the source from which an owner's serving part comes.

use std::collections::BTreeMap;

use krakend_bundle::{
    BundleManifest, MANIFEST_KEY, StoredTemplate, TEAM_SPECS_DIR, TemplateRecord,
};
use krakend_domain::{Digest, Owner};
use serde_json::Value;

use super::PromotionError;
use crate::document::{DocumentError, parse_text};
use crate::owner_source::unpack;
use crate::{ComposeError, FleetComposer};

pub struct ServingSource {
    /// Without its manifest.
    pub document: Value,
    pub manifest: BundleManifest,
    pub record: Option<TemplateRecord>,
    /// The files of the manifest that the fleet stores.
    pub files: Vec<Digest>,
    is_template: bool,
}

impl ServingSource {
    pub fn load(composer: &FleetComposer, owner: &Owner) -> Result<Self, PromotionError> {
        let FleetComposer { state, fleet } = composer;
        let recorded = state.serving_source(fleet, owner);
        let text = match (owner, recorded.and_then(|source| source.document.as_ref())) {
            (Owner::Platform, _) => composer.platform_source(composer.serving_version())?,
            (Owner::Team(_), Some(stored)) => unpack(stored).map_err(ComposeError::from)?,
            (Owner::Team(_), None) => {
                return Err(PromotionError::UnknownSource {
                    fleet: fleet.clone(),
                    owner: owner.clone(),
                });
            }
        };
        let (document, mut manifest) = split_manifest(&text).map_err(ComposeError::from)?;
        manifest
            .specs
            .retain(|name, _| !name.starts_with(TEAM_SPECS_DIR));
        let files = manifest
            .all_files()
            .filter_map(|(_, file)| file.sha256.parse().ok());
        Ok(Self {
            files: files
                .filter(|file| state.file(fleet, file).is_some())
                .collect(),
            is_template: manifest.render.is_some()
                || recorded.is_some_and(|source| source.is_template),
            record: composer.template_record(&manifest),
            document,
            manifest,
        })
    }

    /// The template, if other values make another document of it.
    pub fn template(&self, composer: &FleetComposer) -> Result<Option<StoredTemplate>, String> {
        match &self.record {
            Some(record) if self.is_template => {
                composer.template(&self.manifest, &record.layout).map(Some)
            }
            Some(record) if record.rendered_with.is_some() => Err(format!(
                "its document was edited in fleet {}, or needs KrakenD to be rendered",
                composer.fleet
            )),
            None if self.is_template => Err("an older release has published it".into()),
            _ => Ok(None),
        }
    }

    /// The values that its variables have in this fleet.
    pub fn values(&self) -> BTreeMap<String, String> {
        let mut values = self.manifest.variables.clone().unwrap_or_default();
        if let Some(inputs) = self
            .record
            .as_ref()
            .and_then(|record| record.rendered_with.as_ref())
        {
            values.extend(inputs.values.clone());
        }
        values
    }

    pub fn fills_references(&self) -> bool {
        if let Some(render) = &self.manifest.render {
            return render.fills_references;
        }
        let inputs = self
            .record
            .as_ref()
            .and_then(|record| record.rendered_with.as_ref());
        inputs.is_some_and(|inputs| inputs.fills_references)
    }

    pub fn settings_directory(&self) -> Option<&str> {
        self.record.as_ref()?.layout.settings.as_deref()
    }
}

pub fn split_manifest(text: &[u8]) -> Result<(Value, BundleManifest), DocumentError> {
    let mut document = parse_text(text)?;
    let member = document
        .as_object_mut()
        .and_then(|members| members.shift_remove(MANIFEST_KEY));
    let manifest = member.as_ref().map(BundleManifest::from_member).transpose();
    let manifest = manifest.map_err(|error| DocumentError::Manifest(error.to_string()))?;
    Ok((document, manifest.unwrap_or_default()))
}
