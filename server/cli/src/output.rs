//! How answers are printed, and how a command ends.

use std::{fs::OpenOptions, io::Write, os::unix::fs::OpenOptionsExt, path::Path};

use anyhow::Context;
use clap::ValueEnum;
use krakend_log::console;
use serde::Serialize;

/// How answers are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// For people: aligned columns, cut only where a terminal is too narrow
    #[default]
    Table,
    /// The API's own shapes
    Json,
    /// The same as YAML
    Yaml,
}

impl OutputFormat {
    /// The value as text; `table` says it for people.
    pub fn render<T: Serialize + ?Sized>(
        self,
        value: &T,
        format_table: impl FnOnce(&T) -> String,
    ) -> anyhow::Result<String> {
        Ok(match self {
            Self::Table => format_table(value),
            Self::Json => serde_json::to_string_pretty(value)?,
            Self::Yaml => serde_yaml_ng::to_string(value)?.trim_end().to_owned(),
        })
    }

    pub fn print<T: Serialize + ?Sized>(
        self,
        value: &T,
        format_table: impl FnOnce(&T) -> String,
    ) -> anyhow::Result<()> {
        print_line(&self.render(value, format_table)?).map(drop)
    }

    /// Prints one of many that come over time: a line, with json too, or a document of a stream in YAML.
    ///
    /// # Errors
    /// An end without words when nobody reads any more.
    pub fn print_item<T: Serialize + ?Sized>(
        self,
        value: &T,
        format_line: impl FnOnce(&T) -> String,
    ) -> anyhow::Result<()> {
        let text = match self {
            Self::Table => format_line(value),
            Self::Json => serde_json::to_string(value)?,
            Self::Yaml => format!("---\n{}", serde_yaml_ng::to_string(value)?.trim_end()),
        };
        match print_line(&text)? {
            true => Ok(()),
            false => Err(ExitCodeError::with_code(0, "")),
        }
    }

    /// Says what was done where the API answers without a body: `text` for people, for programs the words of the audit trail.
    pub fn print_confirmation(self, action: &str, subject: &str, text: &str) -> anyhow::Result<()> {
        let confirmation = serde_json::json!({ "action": action, "subject": subject });
        self.print(&confirmation, |_| text.to_owned())
    }
}

/// Writes lines to standard output. False when its reader has gone, such as `head`, which has seen enough.
pub fn print_line(text: &str) -> anyhow::Result<bool> {
    Ok(console::print_line(text)?)
}

/// Writes what a command makes: to a file, which only its owner reads where it is new, or to standard output where no file is
/// named, or `-`.
pub fn write_to(file: Option<&Path>, content: &[u8]) -> anyhow::Result<()> {
    let Some(file) = file.filter(|it| !krakend_settings::is_stdio(it)) else {
        return Ok(console::write(content).map(drop)?);
    };
    let mut options = OpenOptions::new();
    let open = options.write(true).create(true).truncate(true).mode(0o600);
    let written = open.open(file).and_then(|mut it| it.write_all(content));
    written.with_context(|| format!("writing {}", file.display()))
}

/// An end that programs tell apart from other trouble.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ExitCodeError {
    pub code: u8,
    /// On standard error; nothing where it is empty.
    pub message: String,
    /// The text without its advice, for a caller whose next step outdates that advice.
    pub cause: Option<String>,
}

impl ExitCodeError {
    pub fn with_code(code: u8, message: impl Into<String>) -> anyhow::Error {
        let message = message.into();
        Self {
            code,
            message,
            cause: None,
        }
        .into()
    }
}

/// `status`: the group is reached, and something wants an operator.
pub const EXIT_DEGRADED: u8 = 2;
/// `config wait`: a gateway refuses the version, or its staged rollout is rolled back, halted or aborted.
pub const EXIT_REFUSED: u8 = 3;
/// `config wait`: not all nodes have it within the time.
pub const EXIT_TIMEOUT: u8 = 4;
/// `config wait`: another publication took the place of its staged rollout.
pub const EXIT_SUPERSEDED: u8 = 5;
/// The command line is wrong.
pub const EXIT_USAGE: u8 = 2;
