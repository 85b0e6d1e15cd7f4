//! Finds, lists and reads the files of a configuration directory, within limits on size and depth.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use krakend_bundle::{MAX_BUNDLE_BYTES, bundle_relative_path};

use crate::input::read_file;

/// Returns the file in `dir` that a configuration references as `path`, if it exists.
pub(super) fn locate(dir: &Path, path: &str) -> Option<PathBuf> {
    bundle_relative_path(path)
        .map(|it| dir.join(it))
        .filter(|it| it.is_file())
}

pub fn read_limited(path: &Path) -> anyhow::Result<Vec<u8>> {
    let bytes = std::fs::metadata(path).map_or(0, |it| it.len());
    ensure!(
        bytes <= MAX_BUNDLE_BYTES,
        "{} has {bytes} bytes; a bundle may have {MAX_BUNDLE_BYTES} in all",
        path.display()
    );
    read_file(path)
}

/// Reads a text file and decodes it to UTF-8 without a byte order mark.
pub(super) fn read_limited_text(path: &Path) -> anyhow::Result<String> {
    krakend_settings::decode(&read_limited(path)?)
        .with_context(|| format!("reading {}", path.display()))
}

/// Lists the files under `subdir` recursively, sorted and relative to `dir`. Skips hidden files, which belong to editors or Git.
pub(super) fn list_files(dir: &Path, subdir: &str) -> anyhow::Result<Vec<String>> {
    /// Bounds the recursion, because symlinks may form a cycle.
    const MAX_DEPTH: usize = 16;
    ensure!(
        subdir.matches('/').count() < MAX_DEPTH,
        "{subdir} is nested too deeply"
    );
    let context = || format!("reading {}", dir.join(subdir).display());
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir.join(subdir)).with_context(context)? {
        let name = entry
            .with_context(context)?
            .file_name()
            .to_string_lossy()
            .into_owned();
        let path = format!("{subdir}/{name}");
        if name.starts_with('.') {
            continue;
        }
        if dir.join(&path).is_dir() {
            names.extend(list_files(dir, &path)?);
        } else {
            names.push(path);
        }
    }
    names.sort();
    Ok(names)
}
