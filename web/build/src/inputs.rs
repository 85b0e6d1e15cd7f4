//! Hashes the build inputs to decide whether the dashboard needs rebuilding.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

const STAMP_FILE: &str = ".inputs";
/// The directories that contain the sources of the dashboard and of this build tool.
const INPUT_DIRS: [&str; 3] = ["web", "server/api", "server/support/format"];
const INPUT_FILES: [&str; 2] = ["Cargo.toml", "Cargo.lock"];

/// Digest over names and contents of all inputs.
///
/// # Errors
/// An input cannot be read.
pub fn digest(root: &Path) -> Result<String> {
    let mut files: Vec<PathBuf> = INPUT_FILES.iter().map(|f| root.join(f)).collect();
    for folder in INPUT_DIRS {
        collect_files(&root.join(folder), &mut files)?;
    }
    digest_files(root, files)
}

/// Digest over the names and contents of the files in `folder`.
///
/// # Errors
/// A file cannot be read.
pub fn digest_folder(folder: &Path) -> Result<String> {
    let mut files = Vec::new();
    collect_files(folder, &mut files)?;
    digest_files(folder, files)
}

fn digest_files(root: &Path, mut files: Vec<PathBuf>) -> Result<String> {
    files.sort();
    let mut hasher = Sha256::new();
    for file in &files {
        let bytes = std::fs::read(file).with_context(|| format!("read {}", file.display()))?;
        let name = file.strip_prefix(root).unwrap_or(file).to_string_lossy();
        hasher.update(format!("{name}\0{}\0", bytes.len()));
        hasher.update(&bytes);
    }
    Ok(hex::encode(hasher.finalize()))
}

/// Adds the files below `folder` to `files`, except build output and installed packages.
pub fn collect_files(folder: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    let entries =
        std::fs::read_dir(folder).with_context(|| format!("read {}", folder.display()))?;
    for entry in entries {
        let path = entry
            .with_context(|| format!("read {}", folder.display()))?
            .path();
        if path.is_dir() {
            if !path.ends_with("web/dist") && !path.ends_with("node_modules") {
                collect_files(&path, files)?;
            }
        } else {
            files.push(path);
        }
    }
    Ok(())
}

/// True when `dist` was built from inputs with this digest.
#[must_use]
pub fn is_current(dist: &Path, digest: &str) -> bool {
    let stamp = std::fs::read_to_string(dist.join(STAMP_FILE)).unwrap_or_default();
    stamp == digest && dist.join("index.html").is_file()
}

/// Records the digest of the inputs that `dist` was built from.
///
/// # Errors
/// The stamp file cannot be written.
pub fn write_stamp(dist: &Path, digest: &str) -> Result<()> {
    std::fs::write(dist.join(STAMP_FILE), digest).context("write web/dist/.inputs")
}
