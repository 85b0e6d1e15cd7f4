//! `config rollback --team` and `--platform`: undoes one owner's last change.

use anyhow::Context;
use krakend_api as api;
use serde_json::{Value, json};

use super::ChangeId;
use crate::{
    api_path::{fleet_path, with_query},
    client::{ApiClient, ApiRequest},
    configuration::{PostPublishArgs, VersionChanges},
    output::OutputFormat,
    teams::team_path,
};

pub struct UndoRequest<'a> {
    pub fleet: &'a str,
    /// `None` for the platform.
    pub team: Option<&'a str>,
    pub change: Option<ChangeId>,
    pub message: String,
}

impl UndoRequest<'_> {
    pub async fn run(
        self,
        client: &ApiClient,
        after: PostPublishArgs,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let Self { fleet, team, .. } = self;
        let path = match team {
            Some(team) => team_path(fleet, team, "/rollback"),
            None => fleet_path(fleet, "/platform/rollback"),
        };
        let query = [
            ("message", Some(self.message)),
            ("change", self.change.map(|id| id.to_string())),
        ];
        let response = client
            .request(ApiRequest::post(with_query(&path, &query), &json!({})))
            .await?;
        let (version, withdrawn, part) = if let Some(team) = team {
            let receipt: api::PublicationReceipt = serde_json::from_slice(&response)?;
            let undo = receipt
                .publication
                .context("the manager's response names no change")?;
            let withdrawn = receipt.unchanged.then_some(undo.description);
            (
                undo.version.unwrap_or_default(),
                withdrawn,
                format!("team {team} has its previous endpoints"),
            )
        } else {
            let undone: api::Undone = serde_json::from_slice(&response)?;
            let withdrawn = undone.was_pending.then_some(undone.change.description);
            (
                undone.version,
                withdrawn,
                "the platform has its previous part".into(),
            )
        };
        let printed: Value = serde_json::from_slice(&response)?;
        if let Some(description) = withdrawn {
            output.print(&printed, |_| {
                format!("{description} before it served; v{version} stays")
            })?;
            return after.wait_for_rollback(client, fleet, output).await;
        }
        let heading = format!("published v{version}: {part} again");
        let changes = VersionChanges::fetch(client, fleet, version, after).await;
        changes.print(&printed, heading, None, output)?;
        after
            .wait_for_existing(client, fleet, version, output)
            .await
    }
}
