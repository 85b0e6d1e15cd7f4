//! The options of the three namespaces, and the files that they name.

use std::path::Path;

use md5::{Digest as _, Md5};
use serde_json::Value;

use super::failure::Part;
use crate::layers::Notes;

/// What a script of a configuration is.
#[derive(Debug, Default)]
pub struct Options {
    /// Names of files with their contents, in the configuration's order.
    pub sources: Vec<(String, String)>,
    pub pre: String,
    pub post: String,
    /// Read the files for each request.
    pub live: bool,
    pub opens_libraries: bool,
    pub skips_next: bool,
}

const TEXTS: [&str; 2] = ["pre", "post"];
const FLAGS: [&str; 3] = ["live", "allow_open_libs", "skip_next"];

/// KrakenD ignores what has the wrong type, and then a script that was meant to run does not.
pub fn check(options: &Value, notes: &mut Notes) {
    let Some(options) = options.as_object() else {
        return notes.error("", "the options of a script must be an object");
    };
    for (name, value) in options {
        let pointer = format!("/{name}");
        let texts = |value: &Value| {
            value
                .as_array()
                .is_some_and(|all| all.iter().all(Value::is_string))
        };
        let expected = match name.as_str() {
            name if TEXTS.contains(&name) && !value.is_string() => "text",
            name if FLAGS.contains(&name) && !value.is_boolean() => "true or false",
            "sources" if !texts(value) => "a list of files",
            "md5" if !value.is_object() => "an object with the checksum of each file",
            name if TEXTS.contains(&name) || FLAGS.contains(&name) => continue,
            "sources" | "md5" => continue,
            _ if name.starts_with(['@', '$', '_', '#']) => continue,
            _ => {
                notes.warn(pointer, format!("{name:?} is not a script option"));
                continue;
            }
        };
        notes.error(pointer, format!("{name:?} must be {expected}"));
    }
    for name in TEXTS {
        let code = options.get(name).and_then(Value::as_str);
        if let Some(Err(problem)) = code.map(super::state::compiles) {
            notes.error(
                format!("/{name}"),
                format!("the script is not valid Lua: {problem}"),
            );
        }
    }
}

/// The same for `modifier/lua-endpoint`.
pub fn check_entry(options: &Value, notes: &mut Notes) {
    check(options, notes);
    for name in ["post", "skip_next"] {
        if options.get(name).is_some() {
            let message = format!(
                "{name:?} has no effect here: KrakenD runs only \"sources\" and \"pre\" of modifier/lua-endpoint"
            );
            notes.warn(format!("/{name}"), message);
        }
    }
}

impl Options {
    /// Reads the files; fails with the reason when one is not there, or not the one that was meant.
    pub fn read(options: &Value) -> Result<Self, String> {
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
        let files = options.get("sources").and_then(Value::as_array);
        let files = files.into_iter().flatten().filter_map(Value::as_str);
        let sources = files.map(|file| Ok((file.to_owned(), read_file(file)?)));
        let sources: Vec<_> = sources.collect::<Result<_, String>>()?;
        let live = flag("live");
        let sums = options.get("md5").and_then(Value::as_object);
        for (file, expected) in sums.into_iter().flatten().filter(|_| !live) {
            let content = sources.iter().find(|(name, _)| name == file);
            let content = content.map_or("", |(_, content)| content);
            let found = Md5::digest(content);
            let found: String = found.iter().map(|byte| format!("{byte:02x}")).collect();
            if expected.as_str() != Some(&found) {
                return Err(format!("the md5 of {file:?} is {found}, not {expected}"));
            }
        }
        Ok(Options {
            sources,
            pre: text("pre").to_owned(),
            post: text("post").to_owned(),
            live,
            opens_libraries: flag("allow_open_libs"),
            skips_next: flag("skip_next"),
        })
    }

    /// All files as one text, as KrakenD runs them.
    pub fn source(&self) -> Result<String, String> {
        let texts = self.sources.iter().map(|(name, content)| match self.live {
            true => read_file(name),
            false => Ok(content.clone()),
        });
        Ok(texts.collect::<Result<Vec<_>, _>>()?.join("\n"))
    }

    /// A line as an error names it, such as `factorial.lua:L3`.
    pub fn place(&self, part: Part, mut line: usize) -> String {
        let name = match part {
            Part::Pre => "pre-script",
            Part::Post => "post-script",
            Part::Sources => {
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

    /// Whether something runs before the next layer is asked.
    pub fn begins(&self) -> bool {
        !self.sources.is_empty() || !self.pre.trim().is_empty()
    }

    /// Whether something runs on the answer.
    pub fn ends(&self) -> bool {
        !self.post.trim().is_empty()
    }

    /// Whether the script may speak of this.
    pub fn mentions(&self, name: &str) -> bool {
        let sources = self.sources.iter().map(|(_, content)| content);
        let mut all = sources.chain([&self.pre, &self.post]);
        self.live || all.any(|text| text.contains(name))
    }
}

fn read_file(file: &str) -> Result<String, String> {
    let content = std::fs::read(file);
    let content =
        content.map_err(|error| format!("the script {file:?} cannot be read: {error}"))?;
    Ok(String::from_utf8_lossy(&content).into_owned())
}
