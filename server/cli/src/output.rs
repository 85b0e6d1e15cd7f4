//! Output formats and exit codes.

use std::{fs::OpenOptions, io::Write, os::unix::fs::OpenOptionsExt, path::Path};

use anyhow::Context;
use clap::ValueEnum;
use krakend_log::console;
use serde::Serialize;

/// The format in which responses are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Human-readable aligned columns, truncated only if the terminal is too narrow
    #[default]
    Table,
    /// JSON, in the API's format
    Json,
    /// The same data as json, in YAML
    Yaml,
}

impl OutputFormat {
    /// Renders `value` in this format. `format_table` produces the human-readable form.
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

    /// Prints one item of a stream: a line for table and JSON output, or a document for YAML.
    ///
    /// # Errors
    /// Returns a silent [`ExitCodeError`] with code 0 once standard output is closed.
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
        if print_line(&text)? {
            Ok(())
        } else {
            Err(ExitCodeError::with_code(0, ""))
        }
    }

    /// Confirms an action whose API response has no body. Table output prints `text`; JSON and YAML print the action and subject
    /// as the audit trail names them.
    pub fn print_confirmation(self, action: &str, subject: &str, text: &str) -> anyhow::Result<()> {
        let confirmation = serde_json::json!({ "action": action, "subject": subject });
        self.print(&confirmation, |_| text.to_owned())
    }
}

/// Writes `text` and a newline to standard output. Returns false if the reader has closed the pipe, as `head` does.
pub fn print_line(text: &str) -> anyhow::Result<bool> {
    Ok(console::print_line(text)?)
}

/// Writes a command's output to `file`, or to standard output if `file` is absent or `-`. A new file is readable only by its
/// owner.
pub fn write_to(file: Option<&Path>, content: &[u8]) -> anyhow::Result<()> {
    let Some(file) = file.filter(|it| !krakend_settings::is_stdio(it)) else {
        return Ok(console::write(content).map(drop)?);
    };
    let mut options = OpenOptions::new();
    let open = options.write(true).create(true).truncate(true).mode(0o600);
    let written = open.open(file).and_then(|mut it| it.write_all(content));
    written.with_context(|| format!("writing {}", file.display()))
}

/// Ends a command with a specific exit code, so that scripts can distinguish the outcome from other failures.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ExitCodeError {
    pub code: u8,
    /// Printed to standard error, unless it is empty.
    pub message: String,
    /// The message without its advice, for a caller whose next step makes that advice obsolete.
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

/// Exit code of `status` when the group is reachable but needs an operator's attention.
pub const EXIT_DEGRADED: u8 = 2;
/// Exit code of `config wait` when a gateway refuses the version, or its staged rollout is rolled back, halted or aborted.
pub const EXIT_REFUSED: u8 = 3;
/// Exit code of `config wait` when not all nodes have the version before the timeout.
pub const EXIT_TIMEOUT: u8 = 4;
/// Exit code of `config wait` when another publication superseded the version's staged rollout.
pub const EXIT_SUPERSEDED: u8 = 5;
/// Exit code of a strict wait when the content serves, but no rollout has judged it.
pub const EXIT_UNJUDGED: u8 = 6;
/// Exit code of `diff` when the group differs from the file.
pub const EXIT_DRIFT: u8 = 2;
/// Exit code for an invalid command line.
pub const EXIT_USAGE: u8 = 2;
