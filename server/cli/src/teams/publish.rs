//! `config publish`, `rollback` and `export` with `--team`.

use std::path::Path;

use anyhow::{Context, ensure};
use http::Method;
use krakend_api::{self as api, PublicationStatus};
use krakend_log::print_stderr;
use serde_json::json;

use super::{queue, team_path};
use crate::{
    api_path::percent_encode,
    client::{ApiClient, ApiRequest},
    configuration::{PostPublishArgs, VersionChanges},
    hint::fleet_flag,
    output::{OutputFormat, write_to},
    tables,
};

/// One team of one fleet, and how to report to its user.
#[derive(Clone, Copy)]
pub struct TeamClient<'a> {
    pub client: &'a ApiClient,
    pub fleet: &'a str,
    pub team: &'a str,
    pub output: OutputFormat,
}

impl TeamClient<'_> {
    pub async fn publish(
        self,
        document: Vec<u8>,
        message: &str,
        parameters: &[String],
    ) -> anyhow::Result<api::PublicationReceipt> {
        let extra_query: String = parameters
            .iter()
            .flat_map(|parameter| ["&", parameter])
            .collect();
        let suffix = format!(
            "/publications?message={}{extra_query}",
            percent_encode(message)
        );
        let request = ApiRequest {
            method: Method::POST,
            path: team_path(self.fleet, self.team, &suffix),
            headers: vec![("content-type", "application/json".into())],
            body: document,
            ..ApiRequest::default()
        };
        Ok(serde_json::from_slice(
            &self.client.request(request).await?,
        )?)
    }

    /// Prints the receipt, followed by `changes`. With `--wait`, ends with the publication's outcome.
    pub async fn report(
        self,
        receipt: &api::PublicationReceipt,
        changes: &[String],
        after: PostPublishArgs,
    ) -> anyhow::Result<()> {
        self.output.print(receipt, |receipt| {
            let mut lines = vec![match (&receipt.publication, receipt.unchanged) {
                (None, _) => format!("unchanged: fleet {} serves these endpoints", self.fleet),
                (Some(publication), true) => {
                    format!("unchanged: {}", queue::status_line(publication))
                }
                (Some(publication), false) => queue::status_line(publication),
            }];
            lines.extend(tables::findings(&receipt.warnings, &receipt.summary));
            if !receipt.unchanged {
                lines.extend_from_slice(changes);
            }
            lines.join("\n")
        })?;
        let (Some(publication), Some(deadline)) = (&receipt.publication, after.deadline()) else {
            return Ok(());
        };
        // A job that runs again respects a rollback, and must not fail because of it.
        if receipt.unchanged
            && matches!(
                publication.status,
                PublicationStatus::Served | PublicationStatus::Reverted
            )
        {
            return Ok(());
        }
        let mut last = queue::follow(
            self.client,
            self.fleet,
            publication.id,
            queue::status_line(publication),
            deadline,
            self.output,
        )
        .await?;
        if last.status.is_pending() && after.aborts_on_failure() {
            last = queue::act(self.client, self.fleet, last.id, "/cancel").await?;
        }
        queue::verdict(&last, self.fleet)?;
        if self.output == OutputFormat::Table {
            self.output.print(&last, queue::status_line)?;
        }
        Ok(())
    }

    pub async fn roll_back(self, message: &str, after: PostPublishArgs) -> anyhow::Result<()> {
        let path = team_path(
            self.fleet,
            self.team,
            &format!("/rollback?message={}", percent_encode(message)),
        );
        let response = self
            .client
            .request(ApiRequest::post(path, &json!({})))
            .await?;
        let receipt: api::PublicationReceipt = serde_json::from_slice(&response)?;
        let version = receipt
            .publication
            .as_ref()
            .and_then(|publication| publication.version);
        let version = version.context("the manager's response names no version")?;
        let heading = format!(
            "published v{version}: team {} has its previous endpoints again",
            self.team
        );
        let changes = VersionChanges::fetch(self.client, self.fleet, version, after).await;
        changes.print(&receipt, heading, None, self.output)?;
        after
            .wait_for_existing(self.client, self.fleet, version, self.output)
            .await
    }

    pub async fn export(self, file: Option<&Path>) -> anyhow::Result<()> {
        let endpoints: api::TeamEndpoints = self
            .client
            .get(&team_path(self.fleet, self.team, "/endpoints"))
            .await?;
        ensure!(
            krakend_redact::find_placeholders(&endpoints.document).is_empty(),
            "the endpoints contain secrets, which only operators and the team's publishers may export"
        );
        write_to(file, format!("{:#}\n", endpoints.document).as_bytes())?;
        for violation in &endpoints.violations {
            print_stderr!("outside the grant: {violation}");
        }
        let origin = match endpoints.pending {
            Some(id) => format!("pending publication {id}"),
            None => "the serving endpoints".into(),
        };
        print_stderr!(
            "{origin} of team {team}; publish your edit with `config publish --team {team} --base {}{}` to avoid overwriting a newer one",
            endpoints.base,
            fleet_flag(self.fleet),
            team = self.team
        );
        Ok(())
    }
}
