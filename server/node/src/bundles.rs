//! Resolves configuration bundles on this machine: caches their files, and fills in their variables and secrets.

mod retained_secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use krakend_bundle::files::StoredSources;
use krakend_bundle::{
    BundleManifest, FileRef, NodeEnvironment, NodeRendering, ReferenceKind, ResolvedDocument,
    RestoreReferencesError, TEAM_SPECS_DIR, TemplateLayout, TemplateRecord, TestSpec,
    VariableReference, VariableValue, is_reserved_variable, is_secret_variable, is_trivial_value,
    resolve,
};
use krakend_proto::node::node_service_client::NodeServiceClient;
use tonic::transport::Channel;

use crate::applier::download::{self, DownloadError};
use crate::ineffective::ProtectionGap;
use crate::orders::DesiredVersion;
use crate::runtime::{ConfigOverrides, ConfigRefusedError};
use crate::settings::NodeSettings;
use crate::{disk, flexible, ineffective, keyed_digest};

use retained_secrets::RetainedSecrets;

const MAX_VALUE_BYTES: u64 = 1 << 20;

/// Caches the files of bundles, and resolves versions with this node's variables and secrets.
#[derive(Clone, Debug, Default)]
pub struct BundleResolver {
    directory: PathBuf,
    variables: BTreeMap<String, String>,
    secrets_dir: Option<PathBuf>,
    krakend_bin: Option<PathBuf>,
    overrides: ConfigOverrides,
    retained: RetainedSecrets,
}

/// A version with this node's values filled in, ready to be passed to the gateway.
#[derive(Clone)]
pub struct ResolvedVersion {
    published: Arc<Vec<u8>>,
    /// The template output, if this node rendered the version because `FC_ENABLE` is set.
    flexible: Option<Arc<flexible::TemplateOutput>>,
    /// The document with its references filled in, if the version is a bundle.
    resolved: Option<Arc<ResolvedDocument>>,
    /// Protections that are ineffective with this node's values, unless the publisher has accepted warnings.
    ineffective: Arc<[ProtectionGap]>,
}

impl ResolvedVersion {
    pub fn document(&self) -> &[u8] {
        match (&self.resolved, &self.flexible) {
            (Some(resolved), _) => &resolved.document,
            (None, Some(output)) => output.text.as_bytes(),
            (None, None) => &self.published,
        }
    }

    /// Refuses this version if it has ineffective protections that the `served` version does not have.
    pub fn require_protection(&self, served: Option<&Self>) -> Result<(), ConfigRefusedError> {
        let served = served.map(|it| &it.ineffective[..]).unwrap_or_default();
        let is_new = |gap: &&ProtectionGap| served.iter().all(|known| known.subject != gap.subject);
        match ineffective::describe(self.ineffective.iter().filter(is_new)) {
            text if text.is_empty() => Ok(()),
            text => Err(refusal(text)),
        }
    }

    /// The document into which manual edits of the gateway's file are merged, before [`ResolvedVersion::restore`] is called.
    pub fn source(&self) -> &[u8] {
        self.resolved
            .as_ref()
            .map_or(&self.published, |it| &it.document)
    }

    /// Turns an edited [`ResolvedVersion::source`] into a publishable document that contains none of this node's secrets.
    ///
    /// # Errors
    /// Returns the reason why the edit cannot be made publishable.
    pub fn restore(&self, mut edited: Vec<u8>) -> Result<Vec<u8>, RestorePlaceholdersError> {
        if let Some(resolved) = &self.resolved {
            edited = resolved.restore_references(&edited)?;
        }
        let Some(output) = &self.flexible else {
            return Ok(edited);
        };
        let substitutions = output.substitutions(&String::from_utf8_lossy(&self.published));
        Ok(substitutions.restore(&edited)?)
    }
}

/// Why an edited document cannot be made publishable.
#[derive(Debug, thiserror::Error)]
pub enum RestorePlaceholdersError {
    #[error(transparent)]
    References(#[from] RestoreReferencesError),
    #[error(transparent)]
    Template(#[from] flexible::TemplateRestoreError),
}

fn refusal(reason: impl std::fmt::Display) -> ConfigRefusedError {
    ConfigRefusedError {
        text: reason.to_string(),
    }
}

impl BundleResolver {
    pub fn new(settings: &NodeSettings, overrides: ConfigOverrides) -> Self {
        let directory = settings.data_dir.join("files");
        Self {
            // The path must be absolute, because KrakenD may run in another working directory.
            directory: std::path::absolute(&directory).unwrap_or(directory),
            variables: settings.variables.clone(),
            secrets_dir: settings.secrets_dir.clone(),
            krakend_bin: settings.krakend_bin.clone(),
            overrides,
            retained: RetainedSecrets::default(),
        }
    }

    pub fn overrides(&self) -> &ConfigOverrides {
        &self.overrides
    }

    /// Returns the cache path of a file. The path is content-addressed, so that versions share identical files, and ends with the
    /// base name to keep error messages readable.
    fn file_path(&self, name: &str, file: &FileRef) -> PathBuf {
        let name = name.rsplit('/').next().unwrap_or_default().chars();
        let name = name.filter(|it| it.is_ascii_alphanumeric() || "._-".contains(*it));
        let name: String = name.take(100).collect();
        self.directory.join(format!("{}-{name}", file.sha256))
    }

    fn read(&self, name: &str, file: &FileRef) -> Option<Vec<u8>> {
        let content = disk::read(&self.file_path(name, file)).ok()??;
        (FileRef::from_content(&content) == *file).then_some(content)
    }

    /// Downloads the bundle's files that are missing or damaged in the cache.
    pub async fn fetch(
        &self,
        manager: &NodeServiceClient<Channel>,
        document: &[u8],
    ) -> Result<(), DownloadError> {
        let manifest = BundleManifest::from_document(document)
            .ok()
            .flatten()
            .unwrap_or_default();
        for (name, file) in manifest.files_for_nodes() {
            let Some(digest) = file
                .sha256
                .parse()
                .ok()
                .filter(|_| self.read(name, file).is_none())
            else {
                continue;
            };
            let download_target = DesiredVersion {
                number: 0,
                digest,
                body_sha256: digest,
                size_bytes: file.bytes,
            };
            let content = download::document(manager.clone(), &download_target).await?;
            disk::create_private_dir(&self.directory)?;
            disk::write(&self.file_path(name, file), &content)?;
        }
        Ok(())
    }

    /// Like [`Self::resolved_version`], for a version that follows the `served` one.
    pub fn resolved_successor(
        &self,
        document: &Arc<Vec<u8>>,
        served: Option<&ResolvedVersion>,
    ) -> Result<ResolvedVersion, ConfigRefusedError> {
        let refusal = match self.resolved_version(document) {
            Ok(resolved) => return Ok(resolved),
            Err(refusal) => refusal,
        };
        let Some(ResolvedVersion {
            published,
            resolved: Some(served),
            ..
        }) = served
        else {
            return Err(refusal);
        };
        let retained = disk::run_blocking(|| {
            RetainedSecrets::between(published, &served.secret_values, document)
        });
        if retained.0.is_empty() {
            return Err(refusal);
        }
        let resolved = Self {
            retained,
            ..self.clone()
        }
        .resolved_version(document)?;
        tracing::warn!(
            "unchanged endpoints keep the secrets that they serve with, but this node could not start again: {refusal}"
        );
        Ok(resolved)
    }

    /// Resolves the document with the current values of this node's variables and secrets.
    pub fn resolved_version(
        &self,
        document: &Arc<Vec<u8>>,
    ) -> Result<ResolvedVersion, ConfigRefusedError> {
        let manifest = BundleManifest::from_document(document).map_err(refusal)?;
        let record = manifest.as_ref().and_then(|it| self.template_record(it));
        // As in KrakenD, the output of a template is not rendered a second time.
        let is_rendered = manifest.as_ref().is_some_and(|it| !it.sources.is_empty());
        let mut resolved_version = ResolvedVersion {
            published: document.clone(),
            flexible: if is_rendered {
                None
            } else {
                self.render_plain(document)?
            },
            resolved: None,
            ineffective: Arc::default(),
        };
        if let Some(manifest) = &manifest {
            // Require every file: without its script or its keys a gateway may start and accept every request.
            for (name, file) in &manifest.files {
                self.require_file(name, file)?;
            }
            let resolved = match (&manifest.render, &record) {
                (Some(rendering), _) => self.render_sources(document, manifest, rendering)?,
                (None, Some(record)) if manifest.variables.is_some() => {
                    let resolved = disk::run_blocking(|| record.resolve(document, manifest, self));
                    hide_secrets(resolved.map_err(refusal)?, manifest)
                }
                (None, _) => match resolved_version
                    .flexible
                    .as_ref()
                    .filter(|_| manifest.variables.is_some())
                {
                    Some(output) => {
                        self.fill_references(&output.with_escaped_values(), manifest)?
                    }
                    None => self.fill_references(resolved_version.document(), manifest)?,
                },
            };
            resolved_version.resolved = Some(Arc::new(resolved));
        }
        let has_own_values = resolved_version.flexible.is_some()
            || !self.overrides.is_empty()
            || manifest.as_ref().is_some_and(|it| it.variables.is_some());
        if !has_own_values {
            return Ok(resolved_version);
        }
        let served = self.overrides.apply(resolved_version.document());
        let without_effect = disk::run_blocking(|| ineffective::protections(document, &served));
        let mut gaps = disk::run_blocking(|| {
            let template = manifest.as_ref().filter(|_| record.is_some());
            let preview = template.and_then(|manifest| TemplateRecord::preview(document, manifest));
            ineffective::bypassed(preview.as_deref().unwrap_or(document), &served)
        });
        gaps.extend(without_effect);
        for line in ineffective::describe(&gaps).lines() {
            tracing::error!("NOT PROTECTED: {line}");
        }
        if record.as_ref().is_some_and(|record| record.allow_warnings) {
            return Ok(resolved_version);
        }
        // Released nodes serve the other gaps, and must still start after an upgrade. Only rollouts refuse those.
        let fatal = ineffective::describe(gaps.iter().filter(|gap| gap.prevents_start));
        if record.is_some() && !fatal.is_empty() {
            return Err(refusal(fatal));
        }
        resolved_version.ineffective = gaps.into();
        Ok(resolved_version)
    }

    /// Reads the version's template record. Returns `None` if the version is not a template, or if release 0.1 published or
    /// fetched it.
    fn template_record(&self, manifest: &BundleManifest) -> Option<TemplateRecord> {
        let file = manifest.sources.get(TemplateRecord::FILE)?;
        serde_json::from_slice(&self.read(TemplateRecord::FILE, file)?).ok()
    }

    fn require_file(&self, name: &str, file: &FileRef) -> Result<Vec<u8>, ConfigRefusedError> {
        let missing = || refusal(format!("this node's copy of {name} is missing or damaged"));
        self.read(name, file).ok_or_else(missing)
    }

    /// With `FC_ENABLE` in its environment, KrakenD renders whatever file it is given. The node does that for both gateways.
    fn render_plain(
        &self,
        document: &[u8],
    ) -> Result<Option<Arc<flexible::TemplateOutput>>, ConfigRefusedError> {
        let text = std::str::from_utf8(document).unwrap_or_default();
        if !TemplateLayout::is_enabled() || !text.contains("{{") {
            return Ok(None);
        }
        let layout = TemplateLayout::from_environment("krakend.json");
        let output =
            disk::run_blocking(|| flexible::render(&layout, text, self.krakend_bin.as_deref()));
        let output =
            output.map_err(|error| refusal(format!("FC_ENABLE is set on this node: {error}")))?;
        let gaps = output.gaps.iter().map(ToString::to_string);
        for warning in gaps.chain(output.warnings.iter().cloned()) {
            tracing::warn!("rendering the version, because FC_ENABLE is set: {warning}");
        }
        Ok(Some(Arc::new(output)))
    }

    fn render_sources(
        &self,
        preview: &[u8],
        manifest: &BundleManifest,
        rendering: &NodeRendering,
    ) -> Result<ResolvedDocument, ConfigRefusedError> {
        let sources = manifest.sources.iter();
        let sources =
            sources.map(|(name, file)| Ok((name.clone(), self.require_file(name, file)?)));
        let sources = StoredSources(sources.collect::<Result<_, ConfigRefusedError>>()?);
        let resolved = disk::run_blocking(|| rendering.render(preview, manifest, &sources, self));
        Ok(hide_secrets(resolved.map_err(refusal)?, manifest))
    }

    fn fill_references(
        &self,
        text: &[u8],
        manifest: &BundleManifest,
    ) -> Result<ResolvedDocument, ConfigRefusedError> {
        let resolved = disk::run_blocking(|| resolve(text, manifest, self)).map_err(refusal)?;
        Ok(hide_secrets(resolved, manifest))
    }

    /// Returns the version's test specs with their names. Like the document, they may reference variables and secrets.
    pub fn specs(
        &self,
        document: &[u8],
        served: Option<&ResolvedVersion>,
    ) -> Result<Vec<(String, TestSpec)>, ConfigRefusedError> {
        let mut manifest = BundleManifest::from_document(document)
            .map_err(refusal)?
            .unwrap_or_default();
        // A restart or a change of the engine is the platform's, which no team's backend may fail.
        if served.is_some_and(|served| **served.published == *document) {
            manifest
                .specs
                .retain(|name, _| !name.starts_with(TEAM_SPECS_DIR));
        }
        let specs = manifest.specs.iter().map(|(name, file)| {
            let spec_refusal = |reason: String| refusal(format!("{name}: {reason}"));
            let text = self
                .read(name, file)
                .ok_or_else(|| spec_refusal("this node's copy is damaged".into()))?;
            let filled = self
                .fill_references(&text, &manifest)
                .map_err(|it| spec_refusal(it.text))?;
            Ok((
                name.clone(),
                TestSpec::parse(&filled.document)
                    .map_err(|error| spec_refusal(error.to_string()))?,
            ))
        });
        specs.collect()
    }

    /// Removes the cached files that none of these documents references.
    pub fn remove_unused_files<'d>(&self, documents: impl IntoIterator<Item = &'d Arc<Vec<u8>>>) {
        let mut needed_paths = BTreeSet::new();
        for manifest in documents
            .into_iter()
            .filter_map(|it| BundleManifest::from_document(it).ok()?)
        {
            needed_paths.extend(
                manifest
                    .files_for_nodes()
                    .map(|(name, file)| self.file_path(name, file)),
            );
        }
        let entries = disk::run_blocking(|| std::fs::read_dir(&self.directory).map(Vec::from_iter));
        for entry in entries
            .into_iter()
            .flatten()
            .flatten()
            .filter(|it| !needed_paths.contains(&it.path()))
        {
            // A file that cannot be removed only wastes disk space.
            let _ = disk::remove(&entry.path());
        }
    }
}

/// Keeps the filled-in values out of log lines, refusals and digests.
fn hide_secrets(resolved: ResolvedDocument, manifest: &BundleManifest) -> ResolvedDocument {
    if manifest.variables.is_some() || manifest.render.is_some() {
        keyed_digest::enable();
    }
    for (secret, reference) in &resolved.secrets {
        krakend_log::register_secret(secret, reference);
        // A gateway removes the trailing slash of a host.
        krakend_log::register_secret(secret.trim_end_matches('/'), reference);
        if let Some(authority) = backend_authority(secret) {
            krakend_log::register_secret(authority, reference);
        }
    }
    resolved
}

/// The host and port of a URL without a path. Connection errors name them without the scheme.
fn backend_authority(url: &str) -> Option<&str> {
    let authority = url.split_once("://")?.1.trim_end_matches('/');
    (!authority.contains('/')).then_some(authority)
}

/// Reads a value from a file, or returns `None` if the file does not exist. Strips the trailing line break that editors and
/// `echo` add.
fn read_value_file(file: &Path) -> Result<Option<String>, String> {
    let file_error = |reason: String| format!("{}: {reason}", file.display());
    match std::fs::metadata(file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Ok(metadata) if metadata.len() > MAX_VALUE_BYTES => {
            return Err(file_error(format!("it has over {MAX_VALUE_BYTES} bytes")));
        }
        _ => {}
    }
    let text = krakend_settings::read_text(file).map_err(|error| file_error(error.to_string()))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(file_error("the file is empty".into())),
        text => Ok(Some(text.into())),
    }
}

impl NodeEnvironment for BundleResolver {
    /// Looks a value up in `service.yml` (never for secrets), then in the secrets directory, whose files all count as secrets,
    /// and then in the environment.
    fn value(&self, reference: &VariableReference<'_>) -> Result<Option<VariableValue>, String> {
        let (name, is_secret) = (reference.name, reference.kind == ReferenceKind::Secret);
        if let Some(value) = self.variables.get(name).filter(|_| !is_secret) {
            return Ok(Some(VariableValue {
                value: value.clone(),
                is_secret,
            }));
        }
        let in_file = self
            .secrets_dir
            .as_ref()
            .map(|dir| read_value_file(&dir.join(name)));
        if let Some(value) = in_file.transpose()?.flatten() {
            return Ok(Some(VariableValue {
                is_secret: !is_trivial_value(&value),
                value,
            }));
        }
        let mut value = self.environment(name).filter(|it| !it.is_empty());
        if is_secret && value.is_none() {
            value = self.retained.0.get(name).cloned();
        }
        Ok(value.map(|value| VariableValue {
            is_secret: (is_secret || is_secret_variable(name)) && !is_trivial_value(&value),
            value,
        }))
    }

    fn environment(&self, name: &str) -> Option<String> {
        std::env::var(name)
            .ok()
            .filter(|_| !is_reserved_variable(name))
    }

    fn path(&self, name: &str, file: &FileRef) -> String {
        self.file_path(name, file).to_string_lossy().into_owned()
    }
}
