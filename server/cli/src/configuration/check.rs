//! `config check`: checks with a manager whether a document could be published.

use std::path::Path;

use http::Method;
use krakend_api as api;

use crate::{
    api_path::percent_encode,
    client::{ApiClient, ApiRequest},
    output::OutputFormat,
    tables,
};

pub struct ConfigCheckRequest<'r> {
    pub file: &'r Path,
    pub fleet: &'r str,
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
        let allow = if self.allow_warnings {
            "&allow_warnings=true"
        } else {
            ""
        };
        let summary = matches!(output, OutputFormat::Table);
        let declared = super::expectations::read_from_directory(file)?;
        let expect = (!declared.is_empty())
            .then(|| format!("&expect={}", percent_encode(&declared.join(","))));
        let request = ApiRequest {
            method: Method::POST,
            path: format!(
                "/v1/fleets/{}/check?summary={summary}{allow}{}",
                percent_encode(fleet),
                expect.unwrap_or_default()
            ),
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
            lines.push(format!(
                "{} can be published to fleet {fleet}",
                file.display()
            ));
            lines.join("\n")
        })
    }
}
