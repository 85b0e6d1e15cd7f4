//! `config migrate`: rewrites a file to syntax version 4. It needs no manager.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use krakend_document::{ConfigFormat, MigrateError, TranslationNote, migrate, migrate_settings};
use krakend_log::{console, print_stderr};
use serde::Serialize;

use crate::{input::read_file, output::OutputFormat};

#[derive(clap::Args)]
pub struct MigrateArgs {
    /// Configuration file (JSON, YAML or TOML), template or partial; `-` reads standard input and writes standard output
    file: PathBuf,
    /// Show the changes without writing them
    #[arg(long)]
    dry_run: bool,
    /// Keep Go plugins, which only the Enterprise edition of KrakenD 3 loads
    #[arg(long)]
    keep_plugins: bool,
}

#[derive(Serialize)]
struct MigrationSummary {
    file: String,
    written: bool,
    changes: Vec<String>,
    warnings: Vec<String>,
}

impl MigrateArgs {
    pub fn run(&self, output: OutputFormat) -> anyhow::Result<()> {
        let file = self.file.display().to_string();
        let bytes = read_file(&self.file)?;
        // A UTF-8 file keeps its byte order mark. Other encodings are converted to UTF-8, the only encoding that KrakenD reads.
        let text = String::from_utf8(bytes.clone()).or_else(|_| krakend_settings::decode(&bytes));
        let text = text.with_context(|| format!("reading {file}"))?;
        let migration = if is_settings_file(&self.file) {
            migrate_settings(&text, self.keep_plugins)
        } else {
            migrate(
                &text,
                ConfigFormat::from_path(&self.file),
                self.keep_plugins,
            )
        };
        let migration = migration.map_err(|error| {
            let advice = match error {
                MigrateError::Translate(_) => "\n--keep-plugins migrates it for KrakenD Enterprise",
                _ => "",
            };
            anyhow::anyhow!("{file} was not changed: {error}{advice}")
        })?;
        let lines = |notes: &[TranslationNote]| notes.iter().map(ToString::to_string).collect();
        let summary = MigrationSummary {
            file,
            written: !self.dry_run && migration.text != text,
            changes: lines(&migration.translation.changes),
            warnings: lines(&migration.translation.warnings),
        };
        if krakend_settings::is_stdio(&self.file) && !self.dry_run {
            console::write(migration.text.as_bytes())?;
            print_stderr!("{}", format_summary(&summary));
            return Ok(());
        }
        if summary.written {
            replace_atomically(&self.file, &migration.text)
                .with_context(|| format!("writing {}", summary.file))?;
        }
        output.print(&summary, format_summary)
    }
}

/// Whether the file is in the directory that `FC_SETTINGS` names, in `settings`, or in a per-environment subdirectory of
/// `settings`.
fn is_settings_file(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else {
        return false;
    };
    let settings_dir =
        std::env::var_os("FC_SETTINGS").and_then(|it| Path::new(&it).canonicalize().ok());
    let mut parents = path.ancestors().skip(1).take(2);
    let is_inside =
        path.parent() == settings_dir.as_deref() || parents.any(|it| it.ends_with("settings"));
    let is_main = path.file_stem().is_some_and(|it| it == "krakend");
    is_inside && !is_main && path.extension().is_some_and(|it| it == "json")
}

fn format_summary(summary: &MigrationSummary) -> String {
    let file = &summary.file;
    let outcome = match (summary.changes.is_empty(), summary.written) {
        (true, _) if summary.warnings.is_empty() => format!("{file} needs no change"),
        (true, _) => format!("{file} is unchanged"),
        (false, true) => format!("{file} is rewritten for syntax version 4"),
        (false, false) => format!("{file} was not written, because this is a dry run"),
    };
    let warnings = summary.warnings.iter().map(|it| format!("warning: {it}"));
    let lines = summary
        .changes
        .iter()
        .cloned()
        .chain(warnings)
        .chain([outcome]);
    lines.collect::<Vec<_>>().join("\n")
}

/// Replaces the file atomically, following symlinks, and preserves its owner and permissions.
fn replace_atomically(path: &Path, text: &str) -> std::io::Result<()> {
    use std::os::unix::fs::{MetadataExt, fchown};
    let path = path.canonicalize()?;
    let metadata = std::fs::metadata(&path)?;
    let mut new = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
    new.write_all(text.as_bytes())?;
    // Ignore failure: only root may change a file's owner, and only when running as root would the owner change by accident.
    let _ = fchown(new.as_file(), Some(metadata.uid()), Some(metadata.gid()));
    new.as_file().set_permissions(metadata.permissions())?;
    new.as_file().sync_all()?;
    new.persist(&path)?;
    Ok(())
}
