//! `config export`: writes a version as a single document, or as a directory from which it can be published again.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use krakend_api as api;
use krakend_bundle::{
    BundleManifest, FileRef, MANIFEST_KEY, TemplateRecord, bundle_relative_path, preview_digest,
};
use krakend_document::ConfigFormat;
use krakend_log::print_stderr;
use serde_json::Value;

use super::{
    default_version::{newest_version, number_or_serving},
    export_base::{ExportBase, ExportedFile},
    source::MAIN_FILE_NAMES,
};
use crate::{
    api_path::{fleet_path, percent_encode},
    client::{ApiClient, ApiRequest},
    output::write_to,
    response_error::ApiResponseError,
};

pub async fn run(
    client: &ApiClient,
    fleet: &str,
    number: Option<u64>,
    file: Option<&Path>,
    dir: Option<&Path>,
) -> anyhow::Result<()> {
    // JSON is valid YAML, but not valid TOML.
    ensure!(
        file.is_none_or(|it| ConfigFormat::from_path(it) != ConfigFormat::Toml),
        "versions are exported as JSON, which cannot be read as TOML: name a .json file"
    );
    let newest = newest_version(client, fleet).await?;
    let is_default = number.is_none();
    let serving = number_or_serving(client, fleet, None).await?;
    let number = number.unwrap_or(serving);
    // A newer version that has failed is the parent, although the edit lacks it. One that may yet serve is not.
    let parent = match newest {
        Some(newest) if is_default && has_failed(&newest) => newest.number,
        _ => number,
    };
    let request = ApiRequest {
        path: format!(
            "/v1/fleets/{}/versions/{number}/document",
            percent_encode(fleet)
        ),
        ..ApiRequest::default()
    };
    let document = client.request(request).await.map_err(with_show_hint)?;
    let flags = match dir {
        Some(dir) => write_directory(client, fleet, &document, dir).await?,
        None => {
            require_standalone(&document)?;
            write_to(file, &document).map(|()| String::new())?
        }
    };
    // An older version is exported to go back to it, so only changes after the export count.
    let base = base_of(client, fleet, number.max(serving)).await?;
    let exported = ExportedFile::new(client, dir.or(file), fleet, None).await?;
    let is_remembered = exported.is_some_and(|exported| exported.remember(base));
    // Print the hint to standard error, so that the exported document stays byte for byte as published.
    if is_remembered {
        print_stderr!(
            "v{number} of fleet {fleet}; `config publish{flags}` refuses an edit of it that would drop a later change"
        );
    } else {
        print_stderr!(
            "v{number} of fleet {fleet}; publish your edit with `config publish --base {number}{flags}`, which keeps later changes safe, or with `--parent {parent}`, which allows no later version"
        );
    }
    Ok(())
}

async fn base_of(client: &ApiClient, fleet: &str, number: u64) -> anyhow::Result<ExportBase> {
    let query = format!("/versions?limit=1&cursor={}", number.saturating_add(1));
    let list: api::VersionList = client.get(&fleet_path(fleet, &query)).await?;
    let version = list.versions.into_iter().next();
    let api::VersionSummary { number, digest, .. } = version.context("the fleet has no version")?;
    Ok(ExportBase::Version { number, digest })
}

pub(super) fn has_failed(version: &api::VersionSummary) -> bool {
    use api::RolloutPhase::{Halted, RolledBack, RollingBack, Superseded};
    version.status == Some(api::VersionStatus::Refused)
        || matches!(
            version.rollout_phase,
            Some(Halted | RolledBack | RollingBack | Superseded)
        )
}

/// Fails if each node renders this version's template itself. The stored document is then only a preview, and may lack sections
/// that depend on a node's variables, so it is unsafe to serve.
fn require_standalone(document: &[u8]) -> anyhow::Result<()> {
    let manifest = BundleManifest::from_document(document)
        .ok()
        .flatten()
        .unwrap_or_default();
    ensure!(
        manifest.render.is_none(),
        "each node renders this version's template, so its document is only a preview and may lack protections: export the template with --dir DIR, or read the preview with `config show`"
    );
    if manifest.variables.is_some() || !manifest.files.is_empty() {
        print_stderr!(
            "this document has references or files that only nodes fill in; --dir DIR exports its files and template"
        );
    }
    Ok(())
}

async fn download(client: &ApiClient, fleet: &str, file: &FileRef) -> anyhow::Result<Vec<u8>> {
    let request = ApiRequest {
        path: format!("/v1/fleets/{}/files/{}", percent_encode(fleet), file.sha256),
        ..ApiRequest::default()
    };
    client.request(request).await
}

/// Whether the document differs from the rendering of its template, as after an edit in the dashboard or `config adopt`.
fn is_edited(document: &[u8], record: &[u8]) -> bool {
    let record: TemplateRecord = serde_json::from_slice(record).unwrap_or_default();
    let document = serde_json::from_slice(document).unwrap_or_default();
    record
        .rendered_sha256
        .is_some_and(|it| it != preview_digest(&document))
}

/// Writes a version as a directory from which it can be published again. Returns the flags that publishing it needs.
async fn write_directory(
    client: &ApiClient,
    fleet: &str,
    document: &[u8],
    dir: &Path,
) -> anyhow::Result<String> {
    let is_empty = std::fs::read_dir(dir).map_or(true, |mut it| it.next().is_none());
    ensure!(
        is_empty,
        "{} is not empty: name a new directory",
        dir.display()
    );
    let mut manifest = BundleManifest::from_document(document)?;
    let mut files: Vec<(PathBuf, Vec<u8>)> = Vec::new();
    let sources = manifest.as_ref().map(|it| &it.sources);
    let is_edited = match sources.and_then(|it| it.get(TemplateRecord::FILE)) {
        Some(record) => is_edited(document, &download(client, fleet, record).await?),
        None => false,
    };
    if let Some(manifest) = manifest.as_mut().filter(|_| is_edited) {
        manifest.sources.clear();
        print_stderr!(
            "this version was edited after its template was rendered, so it is exported as a plain document; export the version that was published from the template to get that"
        );
    }
    for (name, file) in manifest.iter().flat_map(BundleManifest::all_files) {
        let path = bundle_relative_path(name)
            .with_context(|| format!("the version's file {name:?} leads out of its directory"))?;
        files.push((dir.join(path), download(client, fleet, file).await?));
    }
    match &manifest {
        None => files.push((dir.join(MAIN_FILE_NAMES[1]), document.into())),
        Some(manifest) if manifest.sources.is_empty() => {
            let mut root: serde_json::Map<String, Value> = serde_json::from_slice(document)?;
            root.shift_remove(MANIFEST_KEY);
            files.push((
                dir.join(MAIN_FILE_NAMES[1]),
                format!("{:#}\n", Value::from(root)).into_bytes(),
            ));
        }
        Some(_) => {}
    }
    for (path, content) in files {
        let parent = path.parent().unwrap_or(dir);
        std::fs::create_dir_all(parent).with_context(|| format!("making {}", parent.display()))?;
        write_to(Some(&path), &content)?;
    }
    let variables = manifest.and_then(|it| it.variables);
    let values = variables
        .iter()
        .flatten()
        .map(|(name, _)| format!(" --var {name}=…"));
    Ok(values.collect())
}

/// Adds a hint to a "forbidden" error: a user who may not read secrets can still see the rest with `config show`.
fn with_show_hint(error: anyhow::Error) -> anyhow::Error {
    match error.downcast::<ApiResponseError>() {
        Ok(mut api_error) => {
            if api_error.kind() == "forbidden" {
                let advice = ", because it contains secrets; `config show` prints it without them";
                api_error.problem.detail.push_str(advice);
            }
            api_error.into()
        }
        Err(error) => error,
    }
}
