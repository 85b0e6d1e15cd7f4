//! `config publish` and `export` with `--team`.

use std::path::Path;

use anyhow::ensure;
use http::Method;
use krakend_api::{self as api, PublicationStatus};
use krakend_log::print_stderr;

use super::team_path;
use crate::{
    api_path::percent_encode,
    changes::{self, ChangeId, follow::AwaitedChange},
    client::{ApiClient, ApiRequest},
    configuration::{ExportBase, ExportedFile, PostPublishArgs},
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
        owner: Option<&api::Owner>,
        after: PostPublishArgs,
    ) -> anyhow::Result<()> {
        let serving = owner.and_then(|owner| owner.serving_change.as_deref());
        self.output.print(receipt, |receipt| {
            let mut lines = vec![match (&receipt.publication, receipt.unchanged) {
                (None, true) if serving.is_some() => "unchanged: this job has published these endpoints before".into(),
                (Some(publication), true)
                    if publication.status == PublicationStatus::Served
                        && serving.is_some_and(|serving| serving != publication.id.to_string()) =>
                {
                    format!("unchanged: these endpoints served as change {}, until a later change of the team", publication.id)
                }
                (None, _) => format!("unchanged: fleet {} serves these endpoints", self.fleet),
                (Some(publication), true) => format!("unchanged: {}", status_line(publication)),
                (Some(publication), false) => status_line(publication),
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
        let change = AwaitedChange {
            fleet: self.fleet,
            id: ChangeId::Team(publication.id),
            author: &publication.author,
            shown: status_line(publication),
        };
        change
            .wait(
                self.client,
                deadline,
                after.aborts_on_failure(),
                self.output,
            )
            .await
    }

    pub async fn export(self, file: Option<&Path>) -> anyhow::Result<()> {
        let mut endpoints: api::TeamEndpoints = self
            .client
            .get(&team_path(self.fleet, self.team, "/endpoints"))
            .await?;
        ensure!(
            krakend_redact::find_placeholders(&endpoints.document).is_empty(),
            "the endpoints contain secrets, which only operators and the team's publishers may export"
        );
        // Specs and templates are files of this fleet, which one document cannot carry.
        if let Some(serde_json::Value::Object(manifest)) =
            endpoints.document.get_mut(krakend_bundle::MANIFEST_KEY)
        {
            manifest.retain(|name, _| name == "variables");
        }
        write_to(file, format!("{:#}\n", endpoints.document).as_bytes())?;
        for violation in &endpoints.violations {
            print_stderr!("outside the grant: {violation}");
        }
        let origin = match endpoints.pending {
            Some(id) => format!("pending change {id}"),
            None => "the serving endpoints".into(),
        };
        let exported = ExportedFile::new(self.client, file, self.fleet, Some(self.team)).await?;
        let base = ExportBase::Endpoints(endpoints.base.clone());
        if exported.is_some_and(|exported| exported.remember(base)) {
            print_stderr!(
                "{origin} of team {team}; `config publish --team {team}{}` refuses an edit that would overwrite a newer one",
                fleet_flag(self.fleet),
                team = self.team
            );
            return Ok(());
        }
        print_stderr!(
            "{origin} of team {team}; publish your edit with `config publish --team {team} --base {}{}` to avoid overwriting a newer one",
            endpoints.base,
            fleet_flag(self.fleet),
            team = self.team
        );
        Ok(())
    }
}

fn status_line(publication: &api::Publication) -> String {
    let api::Publication {
        description,
        position,
        waits_for,
        ..
    } = publication;
    changes::follow::status_line(description, *position, waits_for.as_deref())
}
