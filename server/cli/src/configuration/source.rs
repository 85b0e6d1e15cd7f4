//! Reads the configuration to publish: a single file, or a directory with the files that its configuration references.

mod contents;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use http::Method;
use krakend_bundle::{BundleManifest, FileRef, MANIFEST_KEY, bundle_relative_path, needs_filling};
use krakend_document::ConfigFormat;
use krakend_log::print_stderr;

use super::{
    check,
    files::{locate, read_limited, read_limited_text},
    lua_modules,
    template::{self, TemplateRenderRequest},
};
use crate::response_error::has_status;
use crate::{
    api_path::percent_encode,
    client::{ApiClient, ApiRequest},
    input::read_file,
    output::OutputFormat,
    variables::FleetValues,
};
use contents::{read_specs, referenced_files};

/// The names under which the main configuration file is searched in a directory, in this order.
pub(super) const MAIN_FILE_NAMES: [&str; 5] = [
    "krakend.tmpl",
    "krakend.json",
    "krakend.yml",
    "krakend.yaml",
    "krakend.toml",
];

/// Flags that control how a configuration is read.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Bundles and variables")]
pub struct ConfigSourceArgs {
    /// Main file when reading a directory [default: krakend.tmpl, .json, .yml, .yaml or .toml]
    #[arg(long, value_name = "FILE")]
    main: Option<String>,
    /// Accepted for scripts of release 0.4.0: references are always filled in
    #[arg(long = "variables", hide = true)]
    _variables: bool,
    /// Value of a variable that the fleet does not have, for nodes that do not set it; can be repeated
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = parse_variable)]
    values: Vec<(String, String)>,
    /// Sample value used only in a template's preview, for example for a secret that the template parses; every node must set its
    /// own value
    #[arg(long = "example", value_name = "NAME=VALUE", value_parser = parse_variable)]
    examples: Vec<(String, String)>,
    /// Accept security settings that have no effect, such as a misspelt token check, settings with which every request fails, and
    /// missing includes, settings and values in a template
    #[arg(long)]
    pub allow_warnings: bool,
}

pub fn parse_variable(text: &str) -> Result<(String, String), String> {
    let pair = text
        .split_once('=')
        .filter(|(name, _)| !name.trim().is_empty());
    let (name, value) = pair.ok_or("write it as NAME=VALUE")?;
    Ok((name.trim().into(), value.into()))
}

/// A configuration document, and the contents of the files that it references.
#[derive(Debug, Default)]
pub struct ConfigWithFiles {
    pub document: Vec<u8>,
    /// Whether its template was rendered here with values that decide its content.
    pub is_rendered_with_values: bool,
    contents: BTreeMap<String, Vec<u8>>,
}

impl ConfigWithFiles {
    fn add(&mut self, content: Vec<u8>) -> FileRef {
        let file = FileRef::from_content(&content);
        self.contents.insert(file.sha256.clone(), content);
        file
    }

    /// Has a manager parse the scripts and key sets, which its check of the document does not receive.
    pub async fn check_files(
        &self,
        client: &ApiClient,
        fleet: &str,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let Ok(Some(manifest)) = BundleManifest::from_document(&self.document) else {
            return Ok(());
        };
        let mut files = BTreeMap::new();
        for (path, file) in &manifest.files {
            if let Some(content) = self.contents.get(&file.sha256) {
                files.insert(path.as_str(), content.as_slice());
            }
        }
        check::check_files(client, fleet, &self.document, &files, output).await
    }

    /// Uploads the files. They must be stored before the version that references them is published.
    pub async fn store(&self, client: &ApiClient, fleet: &str) -> anyhow::Result<()> {
        self.store_where(client, fleet, &|_| true).await
    }

    /// Uploads a template's files, by which a manager recognises its source.
    pub async fn store_template(&self, client: &ApiClient, fleet: &str) -> anyhow::Result<()> {
        let Ok(Some(manifest)) = BundleManifest::from_document(&self.document) else {
            return Ok(());
        };
        let is_source = |sha256: &str| manifest.sources.values().any(|file| file.sha256 == sha256);
        self.store_if_allowed(client, fleet, &is_source).await
    }

    /// Uploads the files whose contents a diff shows. The manager drops them after an hour, unless a version references them.
    pub async fn store_reviewable(&self, client: &ApiClient, fleet: &str) -> anyhow::Result<()> {
        let manifest = BundleManifest::from_document(&self.document)
            .ok()
            .flatten()
            .unwrap_or_default();
        let files =
            manifest.reviewable_files(&serde_json::from_slice(&self.document).unwrap_or_default());
        let is_reviewable = |sha256: &str| files.iter().any(|it| it.1.sha256 == sha256);
        self.store_if_allowed(client, fleet, &is_reviewable).await
    }

    async fn store_if_allowed(
        &self,
        client: &ApiClient,
        fleet: &str,
        is_wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> anyhow::Result<()> {
        match self.store_where(client, fleet, is_wanted).await {
            // A token that may only check stores nothing, and sees only which files differ.
            Err(error) if has_status(&error, http::StatusCode::FORBIDDEN) => Ok(()),
            stored => stored,
        }
    }

    async fn store_where(
        &self,
        client: &ApiClient,
        fleet: &str,
        is_wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> anyhow::Result<()> {
        for (sha256, content) in self.contents.iter().filter(|it| is_wanted(it.0)) {
            let request = ApiRequest {
                method: Method::PUT,
                path: format!("/v1/fleets/{}/files/{sha256}", percent_encode(fleet)),
                headers: vec![("content-type", "application/octet-stream".into())],
                body: content.clone(),
                ..ApiRequest::default()
            };
            client.request(request).await?;
        }
        Ok(())
    }
}

/// A configuration before its manifest is attached.
#[derive(Default)]
struct ConfigDraft {
    text: String,
    manifest: BundleManifest,
    source: ConfigWithFiles,
    notes: Vec<String>,
}

impl ConfigSourceArgs {
    pub async fn read(
        &self,
        client: &ApiClient,
        path: &Path,
        fleet: &str,
        output: OutputFormat,
    ) -> anyhow::Result<ConfigWithFiles> {
        let draft = if path.is_dir() {
            self.read_directory(client, fleet, path, &self.find_main_file(path)?)
                .await?
        } else {
            ensure!(
                self.main.is_none(),
                "--main is for a directory, and {} is none",
                path.display()
            );
            let document = read_file(path)?;
            let text = krakend_settings::decode(&document).unwrap_or_default();
            if path.is_file() && template::is_single_template(&path.to_string_lossy(), &text) {
                let (dir, main) = split_template_path(path)?;
                self.read_directory(client, fleet, &dir, &main).await?
            } else {
                // An exported document already has its manifest, and is left unchanged.
                let has_references = needs_filling(&text)
                    && BundleManifest::from_document(text.as_bytes()) == Ok(None);
                if self.values.is_empty()
                    && !has_references
                    && ConfigFormat::from_path(path) == ConfigFormat::Json
                {
                    return Ok(ConfigWithFiles {
                        document,
                        ..ConfigWithFiles::default()
                    });
                }
                self.plain_draft(path, text, has_references)?
            }
        };
        let ConfigDraft {
            text,
            manifest,
            mut source,
            notes,
        } = draft;
        manifest.check_size()?;
        if manifest != BundleManifest::default() {
            ensure!(
                BundleManifest::from_document(text.as_bytes()) == Ok(None),
                "the configuration has `{MANIFEST_KEY}` already: publish the file alone and without flags for variables, or remove that member"
            );
        }
        // With JSON or YAML output, standard error is reserved for problem documents.
        for note in notes.iter().filter(|_| output == OutputFormat::Table) {
            print_stderr!("{note}");
        }
        source.document = manifest.attach(&text).into_bytes();
        Ok(source)
    }

    fn values(&self) -> BTreeMap<String, String> {
        self.values.iter().cloned().collect()
    }

    /// Builds the draft for a file that is not a template.
    fn plain_draft(
        &self,
        path: &Path,
        text: String,
        has_references: bool,
    ) -> anyhow::Result<ConfigDraft> {
        let format = ConfigFormat::from_path(path);
        let mut draft = ConfigDraft {
            text: format
                .to_json(text)
                .with_context(|| format!("reading {}", path.display()))?,
            ..ConfigDraft::default()
        };
        if format != ConfigFormat::Json {
            draft.notes.push(format!(
                "{} is {format}; it is published as JSON, and findings name lines of that",
                path.display()
            ));
        }
        draft.manifest.variables =
            (has_references || !self.values.is_empty()).then(|| self.values());
        Ok(draft)
    }

    async fn read_directory(
        &self,
        client: &ApiClient,
        fleet: &str,
        dir: &Path,
        main: &str,
    ) -> anyhow::Result<ConfigDraft> {
        let text = read_limited_text(&dir.join(main))?;
        let mut source = ConfigWithFiles::default();
        let specs = read_specs(dir, &mut source)?;
        let spec_texts = source.contents.values();
        let mut texts = Vec::from_iter(spec_texts.map(|spec| String::from_utf8_lossy(spec)));
        texts.push(text.as_str().into());
        let has_references = texts.iter().any(|text| needs_filling(text));
        let fleet_values = FleetValues::fetch(client, fleet).await?;
        // The manager adds the values that the document refers to. It reads no specs, and selects no files.
        let referenced = fleet_values.referenced_in(texts.iter().map(AsRef::as_ref));
        let request = TemplateRenderRequest {
            client,
            fleet,
            dir,
            main,
            text: &text,
            values: &self.values(),
            fleet_values: &fleet_values,
            examples: &self.examples.iter().cloned().collect(),
            has_references: has_references || !self.values.is_empty(),
            allows_gaps: self.allow_warnings,
        };
        let rendered = if template::may_be_template(main, &text, dir) {
            request.render().await?
        } else {
            None
        };
        let mut selectable = BTreeSet::new();
        let mut draft = match rendered {
            None => self.plain_draft(&dir.join(main), text, has_references)?,
            Some(rendered) => {
                let mut manifest = BundleManifest {
                    variables: rendered.variables,
                    render: rendered.render,
                    ..BundleManifest::default()
                };
                selectable = rendered.selectable_paths;
                source.is_rendered_with_values = rendered.is_rendered_with_values;
                for (name, text) in rendered.sources {
                    if rendered.depends_on_values {
                        selectable.extend(template::possible_paths(dir, &text));
                    }
                    manifest.sources.insert(name, source.add(text.into_bytes()));
                }
                ConfigDraft {
                    text: rendered.document,
                    manifest,
                    notes: rendered.notes,
                    ..ConfigDraft::default()
                }
            }
        };
        for (name, value) in referenced {
            let values = draft.manifest.variables.get_or_insert_default();
            values.entry(name).or_insert(value);
        }
        if let Some(values) = &draft.manifest.variables {
            selectable.extend(template::selectable_paths(dir, &draft.text, values));
        }
        for path in selectable {
            if let Some(found) = locate(dir, &path) {
                draft
                    .manifest
                    .files
                    .insert(path, source.add(read_limited(&found)?));
            }
        }
        draft.manifest.files.extend(referenced_files(
            dir,
            &draft.text,
            &mut source,
            &mut draft.notes,
        )?);
        let modules = Vec::from_iter(lua_modules::loaded_files(dir, &draft.text)).join(", ");
        ensure!(
            modules.is_empty() || self.allow_warnings,
            "a Lua script loads {modules} with require, dofile or loadfile, and such files do not travel with a version: list them in `sources` before the script and use their globals, or put them on each node and pass --allow-warnings"
        );
        draft.manifest.specs = specs;
        draft.source = source;
        Ok(draft)
    }

    fn find_main_file(&self, dir: &Path) -> anyhow::Result<String> {
        let recorded = template::recorded_layout(dir)?.map(|layout| layout.main);
        if let Some(main) = self.main.clone().or(recorded) {
            return bundle_relative_path(&main)
                .with_context(|| format!("--main {main} is not inside {}", dir.display()));
        }
        let found = MAIN_FILE_NAMES
            .into_iter()
            .find(|it| dir.join(it).is_file());
        let not_found = || {
            format!(
                "{} has none of {}: name the configuration with --main",
                dir.display(),
                MAIN_FILE_NAMES.join(", ")
            )
        };
        found.map(Into::into).with_context(not_found)
    }
}

/// Splits the path of a template file into its base directory and main file. As in KrakenD, the base is the working directory if
/// the file is below it.
fn split_template_path(file: &Path) -> anyhow::Result<(PathBuf, String)> {
    let relative = file
        .to_str()
        .filter(|_| file.is_relative())
        .and_then(bundle_relative_path);
    if let Some(main) = relative {
        return Ok((".".into(), main));
    }
    let parts = file
        .parent()
        .zip(file.file_name().and_then(|it| it.to_str()));
    let (dir, main) = parts.with_context(|| format!("{} has no usable name", file.display()))?;
    Ok((dir.into(), main.into()))
}
