//! `config check`: checks with a manager whether a document could be published.

use std::{collections::BTreeMap, path::Path};

use anyhow::ensure;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{Method, StatusCode};
use krakend_api as api;
use krakend_log::print_stderr;

use crate::{
    api_path::{fleet_path, with_query},
    client::{ApiClient, ApiRequest},
    output::OutputFormat,
    response_error::has_status,
    tables,
};

/// The managers' limit for a request with a configuration.
const MAX_FILE_CHECK_BYTES: usize = 16 << 20;

pub struct ConfigCheckRequest<'r> {
    pub file: &'r Path,
    pub fleet: &'r str,
    pub team: Option<&'r str>,
    pub base: Option<u64>,
    pub allow_warnings: bool,
}

impl ConfigCheckRequest<'_> {
    pub async fn send(
        &self,
        client: &ApiClient,
        body: Vec<u8>,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let (file, fleet) = (self.file, self.fleet);
        let summary = matches!(output, OutputFormat::Table);
        let declared = super::expectations::read_from_directory(file)?;
        let query = [
            ("summary", Some(summary.to_string())),
            ("allow_warnings", self.allow_warnings.then(|| "true".into())),
            (
                "expect",
                Some(declared.join(",")).filter(|list| !list.is_empty()),
            ),
            ("team", self.team.map(Into::into)),
            ("base", self.base.map(|number| number.to_string())),
        ];
        let request = ApiRequest {
            method: Method::POST,
            path: with_query(&fleet_path(fleet, "/check"), &query),
            headers: vec![("content-type", "application/json".into())],
            body,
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
            let publisher = self.team.map(|team| format!(" by team {team}"));
            lines.push(format!(
                "{} can be published to fleet {fleet}{}",
                file.display(),
                publisher.unwrap_or_default()
            ));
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
