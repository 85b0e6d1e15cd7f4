//! `config check`: asks a manager whether a document could be published.

use std::path::Path;

use http::Method;
use krakend_api as api;

use crate::{
    Output,
    client::{ApiClient, Ask},
    commands::encode,
    tables,
};

pub struct CheckRequest<'r> {
    pub file: &'r Path,
    pub fleet: &'r str,
    pub allow_warnings: bool,
}

impl CheckRequest<'_> {
    pub async fn send(
        &self,
        client: &ApiClient,
        body: Vec<u8>,
        output: Output,
    ) -> anyhow::Result<()> {
        let (file, fleet) = (self.file, self.fleet);
        let allow = if self.allow_warnings {
            "&allow_warnings=true"
        } else {
            ""
        };
        let summary = matches!(output, Output::Table);
        let declared = super::expectations::of_directory(file)?;
        let expect =
            (!declared.is_empty()).then(|| format!("&expect={}", encode(&declared.join(","))));
        let ask = Ask {
            method: Method::POST,
            path: format!(
                "/v1/fleets/{}/check?summary={summary}{allow}{}",
                encode(fleet),
                expect.unwrap_or_default()
            ),
            headers: vec![("content-type", "application/json".into())],
            body,
            only_reads: true,
            ..Ask::default()
        };
        let answer = client.ask(ask).await?;
        // A list: that is all an older manager gives, and what programs read here.
        let checked = match serde_json::from_slice(&answer) {
            Ok(findings) => api::Checked {
                findings,
                ..api::Checked::default()
            },
            Err(_) => serde_json::from_slice(&answer)?,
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
