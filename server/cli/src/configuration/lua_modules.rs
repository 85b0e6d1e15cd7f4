//! Finds the files that Lua scripts load themselves. A gateway looks for those in its working directory, not in the bundle.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use super::files::locate;

/// The files in `dir` that a script, or the code in `document`, loads with `require`, `dofile` or `loadfile`.
pub(super) fn loaded_files(dir: &Path, document: &str) -> BTreeSet<String> {
    let mut scripts = Vec::new();
    let document = serde_json::from_str(document).unwrap_or_default();
    collect_scripts(dir, &document, &mut scripts);
    let paths = scripts.iter().flat_map(|script| loaded_paths(script));
    paths.filter(|path| locate(dir, path).is_some()).collect()
}

fn collect_scripts(dir: &Path, value: &Value, scripts: &mut Vec<String>) {
    for item in value.as_array().into_iter().flatten() {
        collect_scripts(dir, item, scripts);
    }
    for (name, member) in value.as_object().into_iter().flatten() {
        if !krakend_document::short_namespace(name).starts_with("modifier/lua-") {
            collect_scripts(dir, member, scripts);
            continue;
        }
        let inline = ["pre", "post"].map(|key| member[key].as_str().map(String::from));
        scripts.extend(inline.into_iter().flatten());
        let sources = member["sources"].as_array().into_iter().flatten();
        scripts.extend(sources.filter_map(|path| {
            let content = std::fs::read(locate(dir, path.as_str()?)?).ok()?;
            Some(String::from_utf8_lossy(&content).into_owned())
        }));
    }
}

/// Returns the paths that `script` passes as string literals to `require`, `dofile` or `loadfile`.
fn loaded_paths(script: &str) -> Vec<String> {
    let mut paths = Vec::new();
    for line in script.lines() {
        let code = line.split_once("--").map_or(line, |(code, _)| code);
        for function in ["require", "dofile", "loadfile"] {
            let names = code.split(function).skip(1).filter_map(literal_argument);
            paths.extend(names.map(|name| match function {
                "require" => format!("{}.lua", name.replace('.', "/")),
                _ => name.to_owned(),
            }));
        }
    }
    paths
}

fn literal_argument(call: &str) -> Option<&str> {
    let quoted = call.trim_start_matches([' ', '\t', '(', ',']);
    let (name, _) = quoted.strip_prefix(['"', '\''])?.split_once(['"', '\''])?;
    Some(name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn modules_of_the_directory_are_found_in_sources_and_inline_code() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("lib")).unwrap();
        let script = "local json = require 'lib.json'\nrequire(\"string\") -- require('unused')";
        for (name, content) in [
            ("main.lua", script),
            ("lib/json.lua", ""),
            ("unused.lua", ""),
            ("inline.lua", ""),
        ] {
            std::fs::write(dir.path().join(name), content).unwrap();
        }
        let options = json!({"sources": ["main.lua"], "pre": "dofile('./inline.lua')"});
        let document = json!({"endpoints": [{"extra_config": {"modifier/lua-proxy": options}}]});
        let found = Vec::from_iter(loaded_files(dir.path(), &document.to_string()));
        assert_eq!(found, ["./inline.lua", "lib/json.lua"]);
    }
}
