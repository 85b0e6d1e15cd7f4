//! Parses the options of the three Lua namespaces, and loads the source files that they name.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::Path;
use std::sync::LazyLock;

use md5::{Digest as _, Md5};
use regex::Regex;
use serde_json::Value;

use super::errors::ScriptSection;
use super::{ScriptLoadError, syntax_check};
use crate::config::{AffectedGateways, is_zero_value};
use crate::features::{Diagnostics, OptionNames};

/// A configured script: its code and its flags.
#[derive(Debug, Default)]
pub struct LuaScriptOptions {
    /// The names and contents of the source files, in the configuration's order.
    pub sources: Vec<(String, String)>,
    pub pre: String,
    pub post: String,
    /// Whether the source files are reread for each request.
    pub live: bool,
    pub opens_libraries: bool,
    pub skips_next: bool,
}

const OPTION_NAMES: OptionNames<'_> = OptionNames {
    known: &[
        "allow_open_libs",
        "live",
        "md5",
        "post",
        "pre",
        "skip_next",
        "sources",
    ],
    restricting: &["md5", "post", "pre", "sources"],
};

/// Validates the options. KrakenD ignores an option of the wrong type, so a script that was meant to run silently does not.
pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    let Some(members) = options.as_object() else {
        return diagnostics.unprotected("", "no script runs: its options must be an object");
    };
    diagnostics.unknown_options(options, &OPTION_NAMES);
    for (name, value) in members.iter().filter(|(_, value)| !value.is_null()) {
        let is_file_list = || {
            value
                .as_array()
                .is_some_and(|all| all.iter().all(Value::is_string))
        };
        let expected = match name.as_str() {
            "pre" | "post" if !value.is_string() => "text",
            "live" | "allow_open_libs" | "skip_next" if !value.is_boolean() => "true or false",
            "sources" if !is_file_list() => "a list of files",
            "md5" if !value.is_object() => "an object with the checksum of each file",
            _ => continue,
        };
        diagnostics.ignored(
            format!("/{name}"),
            format!("{name:?} must be {expected}; KrakenD ignores anything else"),
        );
        if OPTION_NAMES.restricting.contains(&name.as_str()) {
            diagnostics.mark_last_as_unprotected();
        }
    }
    for name in ["pre", "post"] {
        if let Some(error) = options[name].as_str().and_then(syntax_check::compile_error) {
            error.report(format!("/{name}"), "the script", diagnostics);
        }
    }
    for (file, expected) in checksums(options) {
        let is_source = source_paths(options).any(|(_, path)| path == file);
        if !is_source && check_md5(file, b"", expected).is_err() {
            diagnostics.error(
                "/md5",
                format!(
                    "{file:?} has a checksum but is not in \"sources\", so KrakenD runs no script"
                ),
            );
        }
    }
}

/// A hash of the current contents of the files in `sources`.
pub fn sources_hash(options: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    source_paths(options).for_each(|(_, path)| read_bytes(path).ok().hash(&mut hasher));
    hasher.finish()
}

/// The paths in `sources`, with their indexes.
pub fn source_paths(options: &Value) -> impl Iterator<Item = (usize, &str)> {
    let paths = options["sources"]
        .as_array()
        .into_iter()
        .flatten()
        .enumerate();
    paths.filter_map(|(index, path)| Some((index, path.as_str()?)))
}

/// The checksums that are verified, by path. Files that are read for each request have none.
pub fn checksums(options: &Value) -> impl Iterator<Item = (&String, &Value)> {
    options["md5"]
        .as_object()
        .filter(|_| options["live"] != true)
        .into_iter()
        .flatten()
}

pub fn check_md5(file: &str, content: &[u8], expected: &Value) -> Result<(), ScriptLoadError> {
    let actual = hex::encode(Md5::digest(content));
    if expected.as_str() == Some(&actual) {
        Ok(())
    } else {
        Err(ScriptLoadError::Checksum {
            file: file.to_owned(),
            actual,
            expected: expected.to_string(),
        })
    }
}

/// Like [`check`], but also warns about options that have no effect in `modifier/lua-endpoint`.
pub fn check_endpoint(options: &Value, diagnostics: &mut Diagnostics) {
    check(options, diagnostics);
    for name in ["post", "skip_next"] {
        if options.get(name).is_some() {
            let message = format!(
                "{name:?} has no effect here: KrakenD runs only \"sources\" and \"pre\" of modifier/lua-endpoint"
            );
            if name == "post" && !is_zero_value(&options[name]) {
                let message = format!("{message}; move it to modifier/lua-proxy");
                diagnostics.no_effect(AffectedGateways::All, "/post", message);
            } else {
                diagnostics.warn(format!("/{name}"), message);
            }
        }
    }
}

impl LuaScriptOptions {
    /// Parses the options and reads the source files. Fails if a file is missing or does not match its checksum.
    pub fn load(options: &Value) -> Result<Self, ScriptLoadError> {
        let text = |name: &str| {
            options
                .get(name)
                .and_then(Value::as_str)
                .unwrap_or_default()
        };
        let flag = |name: &str| {
            options
                .get(name)
                .and_then(Value::as_bool)
                .unwrap_or_default()
        };
        let mut sources = Vec::new();
        for (_, file) in source_paths(options) {
            let content = read_bytes(file)?;
            if let Some((_, expected)) = checksums(options).find(|(name, _)| *name == file) {
                check_md5(file, &content, expected)?;
            }
            sources.push((
                file.to_owned(),
                String::from_utf8_lossy(&content).into_owned(),
            ));
        }
        let live = flag("live");
        Ok(LuaScriptOptions {
            sources,
            pre: text("pre").to_owned(),
            post: text("post").to_owned(),
            live,
            opens_libraries: flag("allow_open_libs"),
            skips_next: flag("skip_next"),
        })
    }

    /// Concatenates all source files, because KrakenD runs them as one chunk.
    pub fn joined_sources(&self) -> Result<String, ScriptLoadError> {
        let texts = self.sources.iter().map(|(name, content)| {
            if self.live {
                read_file(name)
            } else {
                Ok(content.clone())
            }
        });
        Ok(texts.collect::<Result<Vec<_>, _>>()?.join("\n"))
    }

    /// Formats a line number for an error message, such as `factorial.lua:L3`.
    pub fn format_location(&self, section: ScriptSection, mut line: usize) -> String {
        let name = match section {
            ScriptSection::Pre => "pre-script",
            ScriptSection::Post => "post-script",
            ScriptSection::Sources => {
                let mut name = "sources";
                for (file, content) in &self.sources {
                    let file = Path::new(file).file_name();
                    name = file.and_then(|file| file.to_str()).unwrap_or(name);
                    let lines = content.split('\n').count();
                    if line <= lines {
                        break;
                    }
                    line -= lines;
                }
                name
            }
        };
        format!("{name}:L{line}")
    }

    /// Whether any code runs before the next layer is called.
    pub fn has_pre_phase(&self) -> bool {
        !self.sources.is_empty() || !self.pre.trim().is_empty()
    }

    /// Whether any code runs on the response.
    pub fn has_post_phase(&self) -> bool {
        !self.post.trim().is_empty()
    }

    /// Whether the script's code may contain `name`. Always true with `live`, because the files can change.
    pub fn mentions(&self, name: &str) -> bool {
        self.live || self.code().any(|code| code.contains(name))
    }

    fn code(&self) -> impl Iterator<Item = &String> {
        let sources = self.sources.iter().map(|(_, content)| content);
        sources.chain([&self.pre, &self.post])
    }
}

fn read_bytes(file: &str) -> Result<Vec<u8>, ScriptLoadError> {
    std::fs::read(file).map_err(|error| ScriptLoadError::Unreadable {
        file: file.to_owned(),
        error,
    })
}

fn read_file(file: &str) -> Result<String, ScriptLoadError> {
    Ok(String::from_utf8_lossy(&read_bytes(file)?).into_owned())
}

/// Whether a script may call `path`, `url` or `params`, also as in `r["path"]`. It may if its files can change or cannot be read.
pub fn reads_path(options: &Value) -> bool {
    static CALL: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"[:.'"]\s*(path|url|params)\b"#).expect("the pattern is valid")
    });
    let Ok(script) = LuaScriptOptions::load(options) else {
        return true;
    };
    script.live || script.code().any(|code| CALL.is_match(code))
}
