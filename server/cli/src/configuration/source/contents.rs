//! Collects a directory's specs, and the files that its document refers to.

use std::{collections::BTreeMap, path::Path};

use anyhow::{anyhow, ensure};
use krakend_bundle::{FileRef, TestSpec, for_each_file, has_reference};

use super::ConfigWithFiles;
use crate::configuration::files::{list_files, locate, read_limited, read_limited_text};

const SPECS_DIR: &str = "specs";

/// Collects the files that the document references and the directory contains. Errors in the document are left to the manager's
/// check.
pub fn referenced_files(
    dir: &Path,
    document: &str,
    source: &mut ConfigWithFiles,
    notes: &mut Vec<String>,
) -> anyhow::Result<BTreeMap<String, FileRef>> {
    let mut referenced = BTreeMap::new();
    for_each_file(
        &mut serde_json::from_str(document).unwrap_or_default(),
        &mut |path, key| {
            referenced.insert(path.clone(), key.to_owned());
        },
    );
    let mut files = BTreeMap::new();
    for (path, key) in referenced
        .into_iter()
        .filter(|(path, _)| !has_reference(path))
    {
        match locate(dir, &path) {
            Some(found) => drop(files.insert(path, source.add(read_limited(&found)?))),
            None => notes.push(format!(
                "{path} (`{key}`) is not in {}: each node must have it",
                dir.display()
            )),
        }
    }
    Ok(files)
}

pub fn read_specs(
    dir: &Path,
    source: &mut ConfigWithFiles,
) -> anyhow::Result<BTreeMap<String, FileRef>> {
    let names = if dir.join(SPECS_DIR).is_dir() {
        list_files(dir, SPECS_DIR)?
    } else {
        Vec::new()
    };
    let mut specs = BTreeMap::new();
    for name in names {
        let path = dir.join(&name);
        if !name.to_ascii_lowercase().ends_with(".json") {
            ensure!(
                !is_yaml_spec(&path),
                "{}: a spec in YAML would not run: convert it to JSON",
                path.display()
            );
            continue;
        }
        let text = read_limited_text(&path)?;
        if is_api_description(&text) {
            continue;
        }
        TestSpec::parse_strict(text.as_bytes())
            .and_then(|spec| spec.check_header_types())
            .map_err(|reason| anyhow!("{}: {reason}", path.display()))?;
        specs.insert(name, source.add(text.into_bytes()));
    }
    Ok(specs)
}

fn is_yaml_spec(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    if extension != "yml" && extension != "yaml" {
        return false;
    }
    let text = read_limited_text(path).unwrap_or_default();
    let root = crate::data_file::parse(&text).unwrap_or_default();
    root.get("in").is_some() && root.get("out").is_some()
}

/// Whether `text` is an OpenAPI or AsyncAPI document. Projects often keep those in a directory called `specs` too.
fn is_api_description(text: &str) -> bool {
    let root = serde_json::from_str::<serde_json::Value>(text).unwrap_or_default();
    let markers = ["openapi", "swagger", "asyncapi"];
    markers.iter().any(|key| root.get(key).is_some())
}
