//! `config rollback --team` and `--platform`: undoes one owner's last change.

use anyhow::Context;
use krakend_api as api;
use krakend_log::print_stderr;
use serde_json::{Value, json};

use super::{ChangeId, fetch_owner};
use crate::{
    api_path::{fleet_path, with_query},
    client::{ApiClient, ApiRequest},
    configuration::{PostPublishArgs, VersionChanges, format_diff},
    fleet_lookup::find_fleet,
    output::{ExitCodeError, OutputFormat},
    prompt,
    teams::team_path,
};

pub struct UndoRequest<'a> {
    pub fleet: &'a str,
    /// `None` for the platform.
    pub team: Option<&'a str>,
    pub change: Option<ChangeId>,
    pub message: String,
    /// Whether a user at a terminal sees the diff first, and confirms a loss.
    pub is_interactive: bool,
}

impl UndoRequest<'_> {
    pub async fn run(
        self,
        client: &ApiClient,
        after: PostPublishArgs,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let Self { fleet, team, .. } = self;
        let mut change = self.change;
        if self.is_interactive {
            // An undo may be urgent, so it does not depend on its preview.
            match self.preview(client).await {
                Ok(Some(preview)) => change = Some(preview.confirm()?),
                Ok(None) => {}
                Err(error) => print_stderr!("its changes could not be loaded: {error:#}"),
            }
        }
        let path = match team {
            Some(team) => team_path(fleet, team, "/rollback"),
            None => fleet_path(fleet, "/platform/rollback"),
        };
        let query = [
            ("message", Some(self.message)),
            ("change", change.map(|id| id.to_string())),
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

    /// Returns `None` if the undo would only end a pending change, or has nothing to return to.
    async fn preview(&self, client: &ApiClient) -> anyhow::Result<Option<UndoPreview>> {
        let owner = fetch_owner(client, self.fleet, self.team).await?;
        let Some((serving, to)) = owner.serving_change.as_ref().zip(owner.roll_back_to) else {
            return Ok(None);
        };
        let named = self.change.map(|id| id.to_string());
        if named.or(owner.newest_change).as_ref() != Some(serving) {
            return Ok(None);
        }
        let fleet = find_fleet(client, self.fleet).await?;
        let query = [
            ("from", fleet.completed_version.map(|from| from.to_string())),
            ("to", Some(to.to_string())),
            ("platform", self.team.is_none().then(|| "true".to_owned())),
            ("team", self.team.map(str::to_owned)),
        ];
        let path = with_query(&fleet_path(self.fleet, "/diff"), &query);
        Ok(Some(UndoPreview {
            change: serving.parse().map_err(anyhow::Error::msg)?,
            diff: client.get(&path).await?,
        }))
    }
}

struct UndoPreview {
    change: ChangeId,
    diff: api::ConfigurationDiff,
}

impl UndoPreview {
    /// Returns the change that was shown, so that no later one is undone in its place.
    fn confirm(self) -> anyhow::Result<ChangeId> {
        print_stderr!("{}", format_diff(&self.diff));
        let mut consequences = self.diff.consequences.iter();
        let has_loss = consequences.any(|consequence| consequence.kind.starts_with("lost-"));
        if has_loss && !prompt::confirm("Roll back anyway?")? {
            return Err(ExitCodeError::with_code(1, "nothing was rolled back"));
        }
        Ok(self.change)
    }
}
