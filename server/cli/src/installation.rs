//! `dump`, `diff` and `apply`: the installation as YAML files.

mod changes;
mod file;
mod merge;
mod paths;

use std::{path::PathBuf, time::Duration};

use http::Method;
use krakend_api as api;
use serde_json::Value;

use super::{
    api_path::with_query,
    client::{ApiClient, ApiRequest},
    output::{EXIT_DRIFT, ExitCodeError, OutputFormat, write_to},
    removal::RemovalConfirmation,
};
use changes::{Tense, format_changes};

/// A file may have thousands of changes, which are separate writes below feature level 15.
const APPLY_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(clap::Args)]
pub struct DumpArgs {
    /// File to write [default: standard output]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Write each secret to a file in this directory, and refer to those files; needs an admin token [default: refer to variables]
    #[arg(long, value_name = "DIR")]
    secrets_dir: Option<PathBuf>,
}

#[derive(clap::Args)]
pub struct InstallationFileArgs {
    /// YAML or JSON file, directory of such files, or - for standard input; several are merged into one installation
    #[arg(value_name = "PATH", required_unless_present = "file")]
    paths: Vec<PathBuf>,
    /// A further file or directory; can be repeated
    #[arg(short, long, value_name = "PATH")]
    file: Vec<PathBuf>,
    /// Also delete what the files lack, but never a fleet with nodes, API keys, revocations or a freeze
    #[arg(long)]
    prune: bool,
}

#[derive(clap::Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    files: InstallationFileArgs,
    /// Change nothing unless the changes are those of the `diff` that printed this digest
    #[arg(long, value_name = "DIGEST", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    digest: Option<String>,
    /// Reason for the changes, for the audit trail
    #[arg(short, long, value_name = "TEXT")]
    message: Option<String>,
    #[command(flatten)]
    confirmation: RemovalConfirmation,
}

impl DumpArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let mut document: Value = client.get("/v1/installation").await?;
        if let Some(dir) = &self.secrets_dir {
            let with_secrets = client.get("/v1/installation/secrets").await?;
            file::store_secrets(&mut document, with_secrets, dir, self.file.as_deref())?;
        }
        let format = match output {
            OutputFormat::Json => OutputFormat::Json,
            OutputFormat::Table | OutputFormat::Yaml => OutputFormat::Yaml,
        };
        let text = format.render(&document, |_| String::new())? + "\n";
        write_to(self.file.as_deref(), text.as_bytes())
    }
}

impl InstallationFileArgs {
    pub async fn diff(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let request = ApiRequest {
            read_only: true,
            ..ApiRequest::post(
                format!("/v1/installation/diff?prune={}", self.prune),
                &serde_json::to_value(self.load()?)?,
            )
        };
        let changes: api::InstallationChanges =
            serde_json::from_slice(&client.request(request).await?)?;
        output.print(&changes, |changes| format_changes(changes, Tense::Planned))?;
        if changes.changes.is_empty() && changes.unlisted.is_empty() {
            return Ok(());
        }
        Err(ExitCodeError::with_code(EXIT_DRIFT, ""))
    }

    fn load(&self) -> anyhow::Result<api::Installation> {
        let paths = [self.paths.as_slice(), self.file.as_slice()].concat();
        for unread in paths::unread_files(&paths)? {
            if self.prune {
                return Err(paths::UnreadFileError(unread).into());
            }
            krakend_log::print_stderr!(
                "warning: {} is not read: name its directory too, if it belongs to the installation",
                unread.display()
            );
        }
        merge::load(&paths, &|name| std::env::var(name).ok())
    }
}

impl ApplyArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let mut installation = self.files.load()?;
        file::ensure_resolved(&mut installation)?;
        let installation = serde_json::to_value(installation)?;
        let query = [
            ("prune", Some(self.files.prune.to_string())),
            ("digest", self.digest),
            ("message", self.message),
        ];
        let path = with_query("/v1/installation", &query);
        let request = || ApiRequest {
            method: Method::PUT,
            timeout: APPLY_TIMEOUT,
            ..ApiRequest::post(&path, &installation)
        };
        let response = self.confirmation.send(client, request).await?;
        let changes: api::InstallationChanges = serde_json::from_slice(&response)?;
        output.print(&changes, |changes| format_changes(changes, Tense::Applied))
    }
}
