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

/// With `--prune`, the resources of a file that is not read would be deleted.
#[derive(Debug, thiserror::Error)]
#[error("{} is not read, so --prune would delete what it defines; nothing was changed: name its directory too, or move it", .0.display())]
pub struct UnreadFileError(pub PathBuf);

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

/// Returns the first file that is not read of each directory below the arguments.
pub fn unread_files(arguments: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let read: HashSet<_> = expand(arguments)?
        .iter()
        .map(|file| resolve(file))
        .collect();
    let mut pending = arguments.to_vec();
    let mut visited = HashSet::new();
    let mut unread = Vec::new();
    while let Some(dir) = pending.pop() {
        // Links can form a cycle.
        if krakend_settings::is_stdio(&dir) || !dir.is_dir() || !visited.insert(resolve(&dir)) {
            continue;
        }
        // A directory that cannot be listed may hold anything.
        let Ok(entries) = visible_entries(&dir) else {
            unread.push(dir);
            continue;
        };
        let mut files = entries.iter().filter(|entry| is_installation_file(entry));
        unread.extend(files.find(|file| !read.contains(&resolve(file))).cloned());
        pending.extend(entries);
    }
    Ok(unread)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_at_any_depth_is_unread_until_it_or_its_directory_is_named() {
        let dir = tempfile::tempdir().expect("a directory");
        let root = dir.path();
        for name in [
            "root.yml",
            "eu/shop/a.yml",
            "eu/shop/b.yml",
            "secrets/key",
            ".git/a.json",
        ] {
            let path = root.join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            fs::write(path, "{}").expect("written");
        }
        std::os::unix::fs::symlink(root, root.join("eu/loop")).expect("a link");
        let unread = |named: &str| unread_files(&[root.into(), root.join(named)]).expect("listed");
        assert_eq!(unread("root.yml"), [root.join("eu/shop/a.yml")]);
        assert_eq!(unread("eu/shop/a.yml"), [root.join("eu/shop/b.yml")]);
        assert!(unread("eu/shop").is_empty());
    }
}
