//! Finds the files that the arguments of `apply` and `diff` stand for.

use std::{
    collections::HashSet,
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::Context as _;

const EXTENSIONS: [&str; 3] = ["yml", "yaml", "json"];

/// With `--prune`, a directory that failed to be mounted or checked out must not delete everything.
#[derive(Debug, thiserror::Error)]
#[error("{} has no *.yml, *.yaml or *.json file, so nothing was changed; subdirectories are not read", .0.display())]
pub struct EmptyDirectoryError(PathBuf);

/// Replaces each directory with its files, in name order. A file that is named twice counts once.
pub fn expand(arguments: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in arguments {
        if krakend_settings::is_stdio(path) || !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let entries =
            visible_entries(path).with_context(|| format!("reading {}", path.display()))?;
        let count_before = files.len();
        for entry in entries {
            if is_installation_file(&entry) {
                files.push(entry);
            } else {
                warn_if_skipped(&entry, arguments);
            }
        }
        if files.len() == count_before {
            return Err(EmptyDirectoryError(path.clone()).into());
        }
    }
    let mut seen = HashSet::new();
    // The paths themselves stay unresolved: in a ConfigMap, a link's target is gone after an update.
    files.retain(|file| seen.insert(resolve(file)));
    Ok(files)
}

fn resolve(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Skips hidden entries, such as the `..data` of a ConfigMap and the lock files of editors.
fn visible_entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if !entry.file_name().as_encoded_bytes().starts_with(b".") {
            entries.push(entry.path());
        }
    }
    entries.sort();
    Ok(entries)
}

/// Backups such as `a.yml~` and `a.yml.bak` have another extension. A broken link counts, so that
/// reading it fails, and its resources are not pruned.
fn is_installation_file(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    let mut known = EXTENSIONS.iter();
    known.any(|known| extension.eq_ignore_ascii_case(known)) && !path.is_dir()
}

/// A user who expects a subdirectory to be read would otherwise prune its resources unawares.
fn warn_if_skipped(entry: &Path, arguments: &[PathBuf]) {
    let Ok(files) = visible_entries(entry) else {
        return;
    };
    let dir = resolve(entry);
    let is_named = arguments
        .iter()
        .any(|argument| resolve(argument).starts_with(&dir));
    if !is_named && files.iter().any(|file| is_installation_file(file)) {
        krakend_log::print_stderr!(
            "warning: the subdirectory {} is not read: name it too, if its files belong to the installation",
            entry.display()
        );
    }
}
