//! `license …`: installs, shows, verifies and removes the group's licence.

use std::path::{Path, PathBuf};

use http::Method;
use krakend_api as api;

use super::{
    client::{ApiClient, ApiRequest, delete},
    input::read_text,
    output::OutputFormat,
    tables, watch,
};

#[derive(clap::Subcommand)]
pub enum InstalledLicenseCommand {
    /// Install a licence
    Install {
        /// Licence file; `-` reads standard input
        file: PathBuf,
    },
    /// Show the installed licence, its expiry, and the number of seats in use
    Show(watch::WatchArgs),
    /// Remove the licence; the free version's limits then apply
    Remove,
}

impl InstalledLicenseCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match self {
            Self::Show(watch) => {
                let result = watch.show_path(client, "/v1/license", output, tables::license);
                result.await
            }
            Self::Remove => {
                delete(client, "/v1/license").await?;
                let text = "removed the licence; the free limits apply";
                output.print_confirmation("remove-license", "licence", text)
            }
            Self::Install { file } => {
                let license = send_license(client, Method::PUT, "/v1/license", &file).await?;
                output.print(&license, tables::license)
            }
        }
    }
}

/// Checks whether a manager would accept the licence, without installing it.
pub async fn verify(client: &ApiClient, file: &Path, output: OutputFormat) -> anyhow::Result<()> {
    let license = send_license(client, Method::POST, "/v1/license/verify", file).await?;
    output.print(&license, tables::license)
}

async fn send_license(
    client: &ApiClient,
    method: Method,
    path: &str,
    file: &Path,
) -> anyhow::Result<api::License> {
    let token = read_text(file)?;
    let request = ApiRequest {
        method,
        path: path.into(),
        body: serde_json::to_vec(&serde_json::json!({ "token": token.trim() }))?,
        ..ApiRequest::default()
    };
    Ok(serde_json::from_slice(&client.request(request).await?)?)
}
