//! Compiles scripts without running them, and distinguishes invalid ones from those that only KrakenD's Lua (gopher-lua) accepts.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use super::errors::split_line_number;
use super::options::{check_md5, checksums, source_paths};
use super::vm::check_syntax;
use crate::features::{Diagnostics, ReadFileFn};

/// A `goto` statement or a label, which gopher-lua has and Lua 5.1 lacks.
static JUMP: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"\bgoto[ \t]+[A-Za-z_]\w*|::[ \t]*[A-Za-z_]\w*[ \t]*::").ok());

/// Parts of Lua 5.1's messages for other code that gopher-lua accepts: empty statements, and code beyond 5.1's limits.
const STRICTER_THAN_KRAKEND: [&str; 4] = [
    "unexpected symbol near ';'",
    "nesting of [[",
    "escape sequence too large",
    " has more than ",
];

/// Why a script does not compile.
pub struct LuaCompileError {
    /// The compiler's message, which begins with `<string>:LINE:`.
    message: String,
    /// Whether KrakenD cannot compile the script either.
    is_broken: bool,
}

pub fn compile_error(code: &str) -> Option<LuaCompileError> {
    let message = check_syntax(code).err()?;
    let without_jumps = JUMP
        .as_ref()
        .map_or(code.into(), |jump| jump.replace_all(code, "do end"));
    Some(match check_syntax(&without_jumps) {
        Err(message)
            if !STRICTER_THAN_KRAKEND
                .iter()
                .any(|part| message.contains(part)) =>
        {
            LuaCompileError {
                message,
                is_broken: true,
            }
        }
        _ => LuaCompileError {
            message,
            is_broken: false,
        },
    })
}

impl LuaCompileError {
    /// Reports the error. `script` names the code in the message.
    pub fn report(&self, pointer: String, script: &str, diagnostics: &mut Diagnostics) {
        let (line, problem) = split_line_number(&self.message);
        let line = line.map_or(String::new(), |line| format!("line {line}: "));
        if self.is_broken {
            diagnostics.fatal(
                pointer,
                format!("{script} is not valid Lua: {line}{problem}"),
            );
        } else {
            let message = format!(
                "{script} is not valid Lua 5.1, which has no goto and is stricter than KrakenD's Lua: {line}{problem}; rewrite it, or run this fleet on KrakenD"
            );
            diagnostics.unsupported(pointer, message);
        }
    }
}

/// Reports source files that are missing, do not compile, or do not match their checksums.
pub fn check_files(options: &Value, read_file: ReadFileFn<'_>, diagnostics: &mut Diagnostics) {
    let mut sources = Vec::new();
    for (index, path) in source_paths(options) {
        let pointer = format!("/sources/{index}");
        let Some(content) = diagnostics.read_file(&pointer, path, read_file) else {
            continue;
        };
        if let Some((_, expected)) = checksums(options).find(|(name, _)| *name == path)
            && let Err(error) = check_md5(path, &content, expected)
        {
            diagnostics.fatal(pointer.clone(), error.to_string());
        }
        sources.push((
            pointer,
            path,
            String::from_utf8_lossy(&content).into_owned(),
        ));
    }
    // The files are concatenated into one chunk, so they need not compile individually. They are compiled one by one only to locate
    // an error.
    let texts: Vec<_> = sources.iter().map(|(_, _, text)| text.as_str()).collect();
    let Some(combined_error) = compile_error(&texts.join("\n")) else {
        return;
    };
    let culprit = sources.iter().find_map(|(pointer, path, text)| {
        let error =
            compile_error(text).filter(|error| error.is_broken == combined_error.is_broken)?;
        Some((pointer, path, error))
    });
    match culprit {
        Some((pointer, path, error)) => error.report(pointer.clone(), path, diagnostics),
        None => combined_error.report(
            "/sources".to_owned(),
            "the concatenation of the sources",
            diagnostics,
        ),
    }
}
