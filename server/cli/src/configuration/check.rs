//! `config check`: checks with a manager whether a document could be published.

use std::collections::BTreeMap;

use anyhow::ensure;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::Method;
use krakend_api as api;
use krakend_log::print_stderr;

use super::draft::{CONFIRM_REMOVALS, Draft, DraftArgs};
use crate::{
    api_path::{fleet_path, with_query},
    client::{ApiClient, ApiRequest},
    output::OutputFormat,
    rollout::is_interactive_caller,
    tables,
    teams::ensure_team_exists,
};

/// The managers' limit for a request with a configuration.
const MAX_FILE_CHECK_BYTES: usize = 16 << 20;

#[derive(clap::Args)]
pub struct CheckArgs {
    #[command(flatten)]
    pub draft: DraftArgs,
    /// Check as for `config publish --if-changed`, which compares with what this token published last
    #[arg(long)]
    if_changed: bool,
}

impl CheckArgs {
    pub async fn run(mut self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        ensure_team_exists(client, &self.draft.fleet, self.draft.team.as_deref()).await?;
        self.draft.imply_base(client).await?;
        let Draft {
            source, parameters, ..
        } = self.draft.read(client, self.if_changed, output).await?;
        let DraftArgs {
            file, fleet, team, ..
        } = &self.draft;
        if team.is_some() {
            // The manager checks the specs against the grant.
            source.store_reviewable(client, fleet).await?;
        }
        if source.is_rendered_with_values {
            source.store_template(client, fleet).await?;
        }
        source.check_files(client, fleet, output).await?;
        let query = [
            ("summary", Some((output == OutputFormat::Table).to_string())),
            ("team", team.clone()),
            ("team_base", team.as_ref().and(self.draft.base.clone())),
        ];
        let mut path = vec![with_query(&fleet_path(fleet, "/check"), &query)];
        path.extend(parameters);
        path.extend(self.draft.start.query_parameters(is_interactive_caller()));
        if self.draft.yes {
            path.push(CONFIRM_REMOVALS.into());
        }
        let request = ApiRequest {
            method: Method::POST,
            path: path.join("&"),
            headers: vec![("content-type", "application/json".into())],
            body: source.document,
            read_only: true,
            ..ApiRequest::default()
        };
        let response = client.request(request).await?;
        // The response is a bare list of findings when machine-readable output is requested.
        let checked = match serde_json::from_slice(&response) {
            Ok(findings) => api::Checked {
                findings,
                ..api::Checked::default()
            },
            Err(_) => serde_json::from_slice(&response)?,
        };
        output.print(&checked.findings, |findings| {
            let mut lines = tables::findings(findings, &checked.summary);
            let publisher = team.as_ref().map(|team| format!(" by team {team}"));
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
        })?;
        let mut codes = checked.findings.iter().map(|finding| &finding.code);
        ensure!(
            !codes.any(|code| code == "undeclared-loss"),
            "correct each loss, or declare it by flag or in the directory's file `expect`"
        );
        Ok(())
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
    if request.body.len() > MAX_FILE_CHECK_BYTES {
        if output == OutputFormat::Table {
            print_stderr!(
                "warning: only the nodes check this bundle's scripts and keys, because it is too large for one request"
            );
        }
        return Ok(());
    }
    let check: api::FileCheck = serde_json::from_slice(&client.request(request).await?)?;
    ensure!(
        check.errors.is_empty(),
        "the bundle is refused:\n  {}",
        check.errors.join("\n  ")
    );
    Ok(())
}
