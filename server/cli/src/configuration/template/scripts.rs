//! Finds the scripts, queries and key sets that a template may reference on some node, although its preview does not.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use krakend_bundle::{bundle_relative_path, for_each_file, has_reference, replace_references};
use serde_json::Value;

use crate::configuration::files::{list_files, locate};

const SCRIPT_SUFFIXES: [&str; 3] = [".lua", ".graphql", ".gql"];
const KEY_SET_OPTION: &str = "jwk_local_path";
/// The placeholder that replaces each template action before the text is split at its quotes.
const ACTION_MARKER: &str = "\0";

/// Returns the files in `dir` that the template `text` may reference, with each path as the configuration would write it.
pub fn possible_paths(dir: &Path, text: &str) -> BTreeSet<String> {
    let literal = quoted_paths(text)
        .into_iter()
        .map(|(path, _)| path.to_owned());
    let mut paths: BTreeSet<String> = literal.collect();
    let has_key_set = text.contains(KEY_SET_OPTION);
    // The default path of a key set appears inside a template action, not directly after `jwk_local_path`.
    let json_files = text.split(['"', '`']).filter(|it| it.ends_with(".json"));
    paths.extend(
        json_files
            .filter(|it| has_key_set && is_key_set_file(dir, it))
            .map(str::to_owned),
    );
    let text = without_actions(text);
    for (pattern, is_key_set) in quoted_paths(&text) {
        paths.extend(matching_paths(dir, pattern, is_key_set));
    }
    paths.retain(|path| locate(dir, path).is_some());
    paths
}

/// Returns the files of `dir` to which paths with `${NAME}` references in a rendered `document` may resolve. `values` come from
/// `--var`.
pub fn selectable_paths(
    dir: &Path,
    document: &str,
    values: &BTreeMap<String, String>,
) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for_each_file(
        &mut serde_json::from_str(document).unwrap_or_default(),
        &mut |path, key| {
            if !has_reference(path) || !["sources", "query_path", KEY_SET_OPTION].contains(&key) {
                return;
            }
            let pattern = replace_references(path, |_| ACTION_MARKER.to_owned());
            paths.extend(matching_paths(dir, &pattern, key == KEY_SET_OPTION));
            let with_defaults = replace_references(path, |it| {
                let value = values.get(it.name).map(String::as_str);
                value.or(it.default).unwrap_or(ACTION_MARKER).to_owned()
            });
            paths.extend(matching_paths(dir, &with_defaults, key == KEY_SET_OPTION));
            paths.insert(with_defaults);
        },
    );
    paths.retain(|path| locate(dir, path).is_some());
    paths
}

/// Returns the paths that match `pattern`, in which each [`ACTION_MARKER`] is a wildcard for part of a name.
fn matching_paths(dir: &Path, pattern: &str, is_key_set: bool) -> Vec<String> {
    let Some((prefix, _)) = pattern.split_once(ACTION_MARKER) else {
        return Vec::new();
    };
    let suffix = pattern.rsplit(ACTION_MARKER).next().unwrap_or_default();
    let parent = &prefix[..prefix.rfind('/').map_or(0, |slash| slash + 1)];
    let subdir = bundle_relative_path(parent).unwrap_or_else(|| ".".to_owned());
    let names = list_files(dir, &subdir).unwrap_or_default();
    let candidates = names
        .iter()
        .map(|name| format!("{parent}{}", &name[subdir.len() + 1..]));
    let depth = pattern.matches('/').count();
    let matching = candidates.filter(|path| {
        let has_ends = path
            .strip_prefix(prefix)
            .is_some_and(|it| it.ends_with(suffix));
        let mut directories = pattern.split(ACTION_MARKER).filter(|it| it.contains('/'));
        let is_match = has_ends
            && path.matches('/').count() == depth
            && directories.all(|it| path.contains(it));
        let is_of_kind = || {
            if is_key_set {
                is_key_set_file(dir, path)
            } else {
                is_script(path)
            }
        };
        is_match && is_of_kind()
    });
    // The branches of an `if` may each hold a whole path.
    matching
        .chain(pattern.split(ACTION_MARKER).map(str::to_owned))
        .collect()
}

fn is_script(path: &str) -> bool {
    SCRIPT_SUFFIXES.iter().any(|suffix| path.ends_with(suffix))
}

fn is_key_set_file(dir: &Path, path: &str) -> bool {
    let content = locate(dir, path).and_then(|file| std::fs::read(file).ok());
    let document = content.and_then(|it| serde_json::from_slice::<Value>(&it).ok());
    document.is_some_and(|it| it["keys"].is_array())
}

/// Returns the quoted strings that look like paths, each with whether it names a key set.
fn quoted_paths(text: &str) -> Vec<(&str, bool)> {
    let pieces: Vec<&str> = text.split('"').collect();
    let paths = pieces.iter().enumerate().filter_map(|(index, piece)| {
        let is_key_set = index >= 2 && pieces[index - 2] == KEY_SET_OPTION;
        (is_key_set || piece.split(ACTION_MARKER).any(is_script)).then_some((*piece, is_key_set))
    });
    paths.collect()
}

fn without_actions(text: &str) -> String {
    let mut pieces = text.split("{{");
    let first = pieces.next();
    let after_actions = pieces.map(|piece| piece.split_once("}}").map_or("", |it| it.1));
    let pieces: Vec<&str> = first.into_iter().chain(after_actions).collect();
    pieces.join(ACTION_MARKER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_a_variable_may_select_are_found_and_no_others() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(dir.path().join("lua")).expect("created");
        for (name, content) in [
            ("lua/prod.lua", ""),
            ("lua/dev.lua", ""),
            ("lua/notes.txt", ""),
            ("top.lua", ""),
            ("prod.json", r#"{"keys": []}"#),
            ("passwords.json", "{}"),
        ] {
            std::fs::write(dir.path().join(name), content).expect("written");
        }
        let selected = |path: &str| {
            let document =
                serde_json::json!({"extra_config": {"modifier/lua-endpoint": {"sources": [path]}}});
            Vec::from_iter(selectable_paths(
                dir.path(),
                &document.to_string(),
                &BTreeMap::new(),
            ))
        };
        assert_eq!(
            selected("${DIR}/${STAGE}.lua"),
            ["lua/dev.lua", "lua/prod.lua"]
        );
        assert_eq!(
            selected("${DIR:-./lua}/dev.lua"),
            ["./lua/dev.lua", "lua/dev.lua"]
        );
        for (text, expected) in [
            (
                r#"["./lua/{{ env "S" }}.lua"]"#,
                &["./lua/dev.lua", "./lua/prod.lua"][..],
            ),
            (
                r#"["{{ if env "S" }}lua/dev.lua{{ else }}top.lua{{ end }}"]"#,
                &["lua/dev.lua", "top.lua"],
            ),
            (r#"{{ $script := "top.lua" }}"#, &["top.lua"]),
            (
                r#""jwk_local_path": {{ env "K" | default "prod.json" | quote }}"#,
                &["prod.json"],
            ),
            (
                r#""jwk_local_path": "/etc/krakend/{{ env "S" }}.json""#,
                &["/etc/krakend/prod.json"],
            ),
            (
                r#""private_key": "{{ env "S" }}.json", "a": "/opt/{{ env "S" }}.lua""#,
                &[],
            ),
        ] {
            assert_eq!(
                Vec::from_iter(possible_paths(dir.path(), text)),
                expected,
                "{text}"
            );
        }
    }
}
