//! Diffs the scripts, queries, specs and templates of two bundles line by line.

use std::collections::{BTreeMap, BTreeSet};

use krakend_api::{ConfigurationChange, FileDiff};
use krakend_bundle::TEAM_SPECS_DIR;
use krakend_bundle::{BundleManifest, FileRef, MANIFEST_KEY};
use serde_json::Value;

use super::text::unified_text;

/// Larger files, and files beyond `MAX_FILES`, are compared by size only.
const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_FILES: usize = 100;
/// Maximum number of lines shown per file in the list of changes.
const MAX_LISTED_LINES: usize = 20;
const MAX_LINE_CHARS: usize = 200;

/// Diffs the files of two bundles. `read` returns a file's text, redacted if secrets are hidden. In that case templates are
/// omitted, because a template can hold a secret far from the key that identifies it; the rendered documents show their effect.
pub fn file_diffs(
    old: &Value,
    new: &Value,
    hides_secrets: bool,
    read: &dyn Fn(&FileRef) -> Option<String>,
) -> Vec<FileDiff> {
    let reviewable = |document: &Value| -> BTreeMap<String, FileRef> {
        let manifest = BundleManifest::from_member(&document[MANIFEST_KEY]).unwrap_or_default();
        let files = manifest.reviewable_files(document).into_iter();
        files
            .filter(|(name, _)| *name != krakend_bundle::TemplateRecord::FILE)
            .filter(|(name, _)| !hides_secrets || !manifest.sources.contains_key(*name))
            .map(|(name, file)| (name.clone(), file.clone()))
            .collect()
    };
    let (old, new) = (reviewable(old), reviewable(new));
    let text = |file: Option<&FileRef>| match file {
        None => Some(String::new()),
        Some(file) => read(Some(file).filter(|it| it.bytes <= MAX_FILE_BYTES)?),
    };
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let changed = names.into_iter().filter(|name| {
        let has_only_run = name.starts_with(TEAM_SPECS_DIR) && !new.contains_key(*name);
        old.get(*name) != new.get(*name) && !has_only_run
    });
    let diffs = changed.take(MAX_FILES).filter_map(|name| {
        let (before, after) = (text(old.get(name))?, text(new.get(name))?);
        let unified = unified_text(&before, &after, name, name, None);
        let name = name.clone();
        (!unified.is_empty()).then_some(FileDiff { name, unified })
    });
    diffs.collect()
}

/// Replaces the file sizes in `changes` with the changed lines.
pub fn list_lines(changes: &mut [ConfigurationChange], diffs: &[FileDiff]) {
    for change in changes.iter_mut().filter(|it| it.endpoint.is_none()) {
        let name = change.subject.split_once(' ').map(|it| it.1);
        let Some(diff) = diffs.iter().find(|it| Some(it.name.as_str()) == name) else {
            continue;
        };
        let lines = diff
            .unified
            .lines()
            .skip(2)
            .filter(|it| it.starts_with(['-', '+']));
        let shorten = |line: &str| line.chars().take(MAX_LINE_CHARS).collect::<String>();
        change.details = lines.clone().take(MAX_LISTED_LINES).map(shorten).collect();
        let more = lines.count().saturating_sub(MAX_LISTED_LINES);
        change
            .details
            .extend((more > 0).then(|| format!("and {more} more lines")));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::diff::structural;

    #[test]
    fn a_script_shows_its_lines_and_a_key_set_only_its_size() {
        let texts = ["a()\nb()\n", "a()\nc()\n"];
        let [old, new] = texts.map(|text| {
            let file = FileRef::from_content(text.as_bytes());
            let extra = json!({
                "modifier/lua-proxy": {"sources": ["a.lua"]},
                "auth/validator": {"jwk_local_path": "keys.json"},
            });
            json!({"endpoints": [{"extra_config": extra}], MANIFEST_KEY: {"files": {"a.lua": file, "keys.json": file}}})
        });
        let read = |file: &FileRef| {
            let found = texts
                .iter()
                .find(|it| FileRef::from_content(it.as_bytes()) == *file);
            found.map(|it| (*it).to_owned())
        };
        let mut changes = structural(&old, &new).changes;
        list_lines(&mut changes, &file_diffs(&old, &new, true, &read));
        assert_eq!(changes[0].details, ["-b()", "+c()"]);
        assert_eq!(changes[1].details, ["8 bytes → 8 bytes"]);
    }

    #[test]
    fn a_template_shows_its_lines_only_with_its_secrets() {
        let text = r#"{{ $value := "hunter2" }}"#;
        let new = json!({MANIFEST_KEY: {"sources": {"krakend.tmpl": FileRef::from_content(text.as_bytes())}}});
        let diffs =
            |hides_secrets| file_diffs(&json!({}), &new, hides_secrets, &|_| Some(text.into()));
        assert!(diffs(true).is_empty());
        assert!(diffs(false)[0].unified.contains("hunter2"));
    }
}
