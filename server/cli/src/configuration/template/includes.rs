//! Finds the files that an `include` with a computed name may read on some node.

use std::collections::{BTreeMap, BTreeSet};

use krakend_bundle::files::{FileSource, PublishedDirectory, join};

use crate::configuration::files::list_files;

/// Returns the contents of the files that match `patterns`, by path. A `*` matches within one path segment.
pub fn matching_files(
    files: &PublishedDirectory,
    patterns: &BTreeSet<String>,
) -> BTreeMap<String, String> {
    let paths = patterns.iter().flat_map(|it| expand(files, it));
    // Skip unreadable files. Rendering reports an error if it needs one of them.
    let texts = paths.filter_map(|path| Some((path.clone(), files.read_text(&path).ok()?)));
    texts.collect()
}

fn expand(files: &PublishedDirectory, pattern: &str) -> Vec<String> {
    let Some((prefix, _)) = pattern.split_once('*') else {
        return vec![pattern.to_owned()];
    };
    let (parent, rest) = pattern.split_at(prefix.rfind('/').map_or(0, |slash| slash + 1));
    // Do not expand a bare wildcard at the root of a repository, where any file could be a secret.
    let is_root = parent.chars().all(|it| it == '.' || it == '/');
    let name = rest.rsplit('/').next().unwrap_or_default();
    if is_root && rest.starts_with('*') && name.starts_with('*') {
        return Vec::new();
    }
    let dir = files.locate(&join(".", parent)).ok();
    let names = dir
        .and_then(|it| list_files(&it, ".").ok())
        .unwrap_or_default();
    let names = names.iter().map(|it| join("", it));
    let matching = names.filter(|it| matches_pattern(rest, it));
    matching.map(|it| format!("{parent}{it}")).collect()
}

fn matches_pattern(pattern: &str, path: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else {
        return pattern == path;
    };
    path.strip_prefix(prefix).is_some_and(|path| {
        let longest = path.find('/').unwrap_or(path.len());
        (0..=longest).any(|end| path.get(end..).is_some_and(|it| matches_pattern(rest, it)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_selects_files_in_its_directory_but_not_a_whole_repository() {
        let dir = tempfile::tempdir().expect("a directory");
        let all = [
            "inc/dev.json",
            "inc/prod.json",
            "inc/old/x.json",
            "eu/auth.json",
            "token.json",
        ];
        for name in all {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("made");
            std::fs::write(path, "").expect("written");
        }
        let files = PublishedDirectory(dir.path().into());
        for (pattern, expected) in [
            ("inc/*.json", &all[..2]),
            ("*/auth.json", &all[3..4]),
            ("inc/prod.json", &all[1..2]),
            ("*.json", &[]),
        ] {
            let found = matching_files(&files, &[pattern.to_owned()].into());
            assert!(found.keys().eq(expected), "{pattern}: {found:?}");
        }
    }
}
