//! `config check`: checks with a manager whether a document could be published.

use std::{collections::BTreeMap, path::PathBuf};

use anyhow::ensure;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{Method, StatusCode};
use krakend_api as api;
use krakend_log::print_stderr;

use super::source::ConfigSourceArgs;
use crate::{
    api_path::{fleet_path, with_query},
    client::{ApiClient, ApiRequest},
    output::OutputFormat,
    response_error::has_status,
    rollout::StartRolloutArgs,
    tables,
    teams::ensure_team_exists,
};

/// The managers' limit for a request with a configuration.
const MAX_FILE_CHECK_BYTES: usize = 16 << 20;

#[derive(clap::Args)]
pub struct CheckArgs {
    /// Configuration file or directory; `-` reads standard input
    file: PathBuf,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    pub fleet: String,
    /// The file has only this team's endpoints
    #[arg(long)]
    team: Option<String>,
    /// Version that your edit started from; fails if the edit would drop a later change
    #[arg(long, value_name = "VERSION", conflicts_with = "team", value_parser = super::parse_version)]
    base: Option<u64>,
    /// Check as for `config publish --retry`
    #[arg(long)]
    retry: bool,
    #[command(flatten)]
    start: Box<StartRolloutArgs>,
    #[command(flatten)]
    reading: Box<ConfigSourceArgs>,
}

impl CheckArgs {
    pub async fn run(mut self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let declared = super::expectations::read_from_directory(&self.file)?;
        self.start.expect.extend(declared);
        let Self { file, fleet, .. } = &self;
        ensure_team_exists(client, fleet, self.team.as_deref()).await?;
        let source = self.reading.read(client, file, fleet, output).await?;
        if self.team.is_some() {
            // The manager checks the specs against the grant.
            source.store_reviewable(client, fleet).await?;
        }
        source.check_files(client, fleet, output).await?;
        let query = [
            ("summary", Some((output == OutputFormat::Table).to_string())),
            (
                "allow_warnings",
                self.reading.allow_warnings.then(|| "true".into()),
            ),
            ("retry", self.retry.then(|| "true".into())),
            ("team", self.team.clone()),
            ("base", self.base.map(|number| number.to_string())),
        ];
        let mut path = vec![with_query(&fleet_path(fleet, "/check"), &query)];
        // Managers before 0.4.0 do not know `attended` here, and a freeze is only a warning.
        path.extend(self.start.query_parameters(false));
        let request = ApiRequest {
            method: Method::POST,
            path: path.join("&"),
            headers: vec![("content-type", "application/json".into())],
            body: source.document,
            read_only: true,
            ..ApiRequest::default()
        };
        let response = client.request(request).await?;
        // The response is a bare list of findings from an older manager, and when machine-readable output is requested.
        let checked = match serde_json::from_slice(&response) {
            Ok(findings) => api::Checked {
                findings,
                ..api::Checked::default()
            },
            Err(_) => serde_json::from_slice(&response)?,
        };
        output.print(&checked.findings, |findings| {
            let mut lines = tables::findings(findings, &checked.summary);
            let publisher = self.team.as_ref().map(|team| format!(" by team {team}"));
            let is_refused = checked
                .prediction
                .as_ref()
                .is_some_and(|prediction| prediction.outcome == "refused");
            let verdict = if is_refused {
                "is valid for"
            } else {
                "can be published to"
            };
            lines.push(format!(
                "{} {verdict} fleet {fleet}{}",
                file.display(),
                publisher.unwrap_or_default()
            ));
            lines.extend(
                checked
                    .prediction
                    .iter()
                    .map(|prediction| prediction.message.clone()),
            );
            lines.join("\n")
        })
    }
}

/// Fails if the manager finds a file that no gateway could load.
pub async fn check_files(
    client: &ApiClient,
    fleet: &str,
    document: &[u8],
    files: &BTreeMap<&str, &[u8]>,
    output: OutputFormat,
) -> anyhow::Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let encoded = files
        .iter()
        .map(|(path, content)| ((*path).to_owned(), STANDARD.encode(content)));
    let body = serde_json::to_value(api::FileCheckRequest {
        document: String::from_utf8_lossy(document).into_owned(),
        files: encoded.collect(),
    })?;
    let request = ApiRequest {
        read_only: true,
        ..ApiRequest::post(fleet_path(fleet, "/check-files"), &body)
    };
    let skip = |reason: &str| {
        if output == OutputFormat::Table {
            print_stderr!(
                "warning: only the nodes check this bundle's scripts and keys, because {reason}"
            );
        }
        Ok(())
    };
    if request.body.len() > MAX_FILE_CHECK_BYTES {
        return skip("it is too large for one request");
    }
    let check: api::FileCheck = match client.request(request).await {
        Ok(response) => serde_json::from_slice(&response)?,
        Err(error) if has_status(&error, StatusCode::NOT_FOUND) => {
            // A missing fleet has the same status.
            crate::policy::lookup::fetch(client, fleet).await?;
            return skip("the manager is older than 0.3.0");
        }
        Err(error) => return Err(error),
    };
    ensure!(
        check.errors.is_empty(),
        "the bundle is refused:\n  {}",
        check.errors.join("\n  ")
    );
    Ok(())
}
