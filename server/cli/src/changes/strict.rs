//! The strict wait, which succeeds only if a change's content serves and was judged.

use krakend_api::{self as api, PublicationStatus};

use super::{ChangeId, follow::follow};
use crate::{
    client::ApiClient,
    output::{EXIT_SUPERSEDED, EXIT_UNJUDGED, ExitCodeError, OutputFormat},
    rollout::WaitDeadline,
};

#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct StrictArgs {
    /// Exit with 0 only if this content serves and a rollout has judged it. Exits with 3 if it was rolled back, 5 if other content
    /// has replaced it, and 6 if it was not judged
    #[arg(long)]
    pub strict: bool,
    /// With --strict, let passed specs count instead of the judge
    #[arg(long, requires = "strict")]
    accept_specs: bool,
}

impl StrictArgs {
    /// `id` is `None` for content whose change is no longer retained.
    pub async fn verify(
        self,
        client: &ApiClient,
        fleet: &str,
        id: Option<ChangeId>,
        deadline: WaitDeadline,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        if !self.strict {
            return Ok(());
        }
        let Some(id) = id else {
            let text = format!("fleet {fleet} serves later content than this");
            return Err(ExitCodeError::with_code(EXIT_SUPERSEDED, text));
        };
        let outcome = follow(client, fleet, id, String::new(), deadline, output).await?;
        let change: api::Change = client.get(&id.path(fleet, "")).await?;
        if change.serving.is_none() {
            outcome.verdict(fleet, id)?;
        }
        self.verdict(&change)
    }

    fn verdict(self, change: &api::Change) -> anyhow::Result<()> {
        let api::Change { id, fleet, .. } = change;
        let Some(verification) = change.serving else {
            let text = match change.status {
                PublicationStatus::Served => {
                    format!(
                        "change {id} has served, but fleet {fleet} now has later content of its owner"
                    )
                }
                _ => change.description.clone(),
            };
            return Err(ExitCodeError::with_code(EXIT_SUPERSEDED, text));
        };
        if verification.judged || (self.accept_specs && verification.passed_specs) {
            return Ok(());
        }
        let remedy = if verification.passed_specs {
            "Its specs have passed, which --accept-specs lets count"
        } else {
            "That takes a policy with a verification window, requests, and an earlier version"
        };
        let text =
            format!("change {id} serves in fleet {fleet}, but no rollout has judged it. {remedy}");
        Err(ExitCodeError::with_code(EXIT_UNJUDGED, text))
    }
}
