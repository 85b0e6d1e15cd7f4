//! `config promote`: submits the source that one fleet serves to another.

use std::path::PathBuf;
use std::time::Duration;

use krakend_api as api;
use krakend_log::print_stderr;

use super::{
    PostPublishArgs,
    commit::parse_commit,
    diff_text::{format_changes, format_counts, format_diff_to},
    draft::CONFIRM_REMOVALS,
    expectations, removed_endpoints,
    source::parse_variable,
};
use crate::{
    api_path::{fleet_path, percent_encode},
    changes::{ChangeId, follow, strict::StrictArgs},
    client::{ApiClient, ApiRequest},
    output::{EXIT_SUPERSEDED, EXIT_TIMEOUT, ExitCodeError, OutputFormat},
    response_error::ApiResponseError,
    rollout::{StartRolloutArgs, WaitDeadline},
    tables::{self, format_duration},
};

/// While a source is not ready, the managers are asked this often, so that a rollback ends the wait.
const READINESS_INTERVAL: Duration = Duration::from_secs(15);

#[derive(clap::Args)]
#[command(mut_arg("strict", |flag| flag.requires("wait")))]
pub struct PromoteArgs {
    /// Fleet that serves the source
    #[arg(long, value_name = "FLEET")]
    from: String,
    /// Fleet that gets it
    #[arg(long = "to", alias = "fleet", value_name = "FLEET")]
    pub fleet: String,
    /// Promote this team's endpoints, instead of the platform's part
    #[arg(long)]
    team: Option<String>,
    /// Promote only if the source is that of this Git commit. Exits with 5 if a later one has replaced it
    #[arg(long, value_name = "ID", value_parser = parse_commit)]
    commit: Option<String>,
    /// Value of a variable that the target fleet does not have; can be repeated
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = parse_variable)]
    values: Vec<(String, String)>,
    /// Description to show in the version list [default: that of the promoted change]
    #[arg(short, long, default_value = "", hide_default_value = true)]
    message: String,
    /// Declare the findings in this directory's file `expect`
    #[arg(long, value_name = "DIR")]
    expect_from: Option<PathBuf>,
    /// Promote content again although it has failed a canary in the target, or was rejected or rolled back there
    #[arg(long)]
    retry: bool,
    /// Remove endpoints without confirmation, and do not count requests for them against a staged rollout
    #[arg(short, long)]
    yes: bool,
    /// Accept security settings that have no effect, such as a misspelt token check
    #[arg(long, conflicts_with = "team")]
    allow_warnings: bool,
    /// Show what would change, and publish nothing
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    #[command(flatten)]
    start: Box<StartRolloutArgs>,
    #[command(flatten)]
    after: PostPublishArgs,
    #[command(flatten)]
    strict: StrictArgs,
}

impl PromoteArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        self.promote(client, output).await.map_err(with_exit_code)
    }

    async fn promote(mut self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        if let Some(dir) = &self.expect_from {
            anyhow::ensure!(
                dir.is_dir(),
                "--expect-from: {} is no directory",
                dir.display()
            );
            self.start
                .expect
                .extend(expectations::read_from_directory(dir)?);
        }
        let deadline = self.after.deadline();
        let mut parameters = self.start.prepare(client, &self.fleet).await;
        parameters.push(format!("message={}", percent_encode(&self.message)));
        parameters.extend(self.commit.iter().map(|commit| format!("commit={commit}")));
        if self.retry {
            parameters.push("retry=true".into());
        }
        if self.yes {
            parameters.push(CONFIRM_REMOVALS.into());
        }
        let mut body = api::PromotionRequest {
            from: self.from.clone(),
            team: self.team.clone(),
            source_digest: None,
            allow_warnings: self.allow_warnings,
            variables: self.values.iter().cloned().collect(),
        };
        let preview = self
            .preview_when_ready(client, &mut body, &parameters, deadline, output)
            .await?;
        if self.dry_run {
            return output.print(&preview, |preview| self.format_preview(preview));
        }
        if output == OutputFormat::Table && preview.prediction.outcome != "refused" {
            let prompts = !self.yes && removed_endpoints::can_prompt(output);
            if removed_endpoints::warn_and_confirm(&preview.diff, prompts)? {
                parameters.push(CONFIRM_REMOVALS.into());
            }
        }
        let response = client.request(self.request("/promotions", &body, &parameters)?);
        let promoted: api::PromotionReceipt = serde_json::from_slice(&response.await?)?;
        output.print(&promoted, |promoted| {
            self.format_promoted(promoted, &preview)
        })?;
        match deadline {
            Some(deadline) => self.wait(client, &promoted, deadline, output).await,
            None => Ok(()),
        }
    }

    fn request(
        &self,
        route: &str,
        body: &api::PromotionRequest,
        parameters: &[String],
    ) -> anyhow::Result<ApiRequest> {
        let path = format!(
            "{}?{}",
            fleet_path(&self.fleet, route),
            parameters.join("&")
        );
        Ok(ApiRequest::post(path, &serde_json::to_value(body)?))
    }

    /// With `--wait`, also waits until the source has served for long enough. The source is pinned
    /// in `body`, so that no other one is promoted than the one that was shown and waited for.
    async fn preview_when_ready(
        &self,
        client: &ApiClient,
        body: &mut api::PromotionRequest,
        parameters: &[String],
        deadline: Option<WaitDeadline>,
        output: OutputFormat,
    ) -> anyhow::Result<api::PromotionPreview> {
        let mut has_waited = false;
        loop {
            let request = ApiRequest {
                read_only: true,
                ..self.request("/promotion-preview", body, parameters)?
            };
            let is_expired = deadline.is_none_or(WaitDeadline::has_expired);
            let preview: api::PromotionPreview = match client.request(request).await {
                Ok(response) => serde_json::from_slice(&response)?,
                Err(error) if has_waited && !is_expired && !is_refusal(&error) => {
                    tokio::time::sleep(READINESS_INTERVAL).await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            body.source_digest.clone_from(&preview.source_digest);
            let (Some(remaining_s), Some(deadline)) = (preview.ready_in_s, deadline) else {
                return Ok(preview);
            };
            let status = format!(
                "the source must serve in fleet {} for {} more",
                self.from,
                format_duration(remaining_s)
            );
            if is_expired {
                let text = format!("the wait timed out, and {status}: nothing was promoted");
                return Err(ExitCodeError::with_code(EXIT_TIMEOUT, text));
            }
            if output == OutputFormat::Table && !has_waited {
                print_stderr!("waiting: {status}");
            }
            has_waited = true;
            let until_timeout = deadline.timeout.map_or(Duration::MAX, |timeout| {
                timeout.saturating_sub(deadline.started.elapsed())
            });
            let pause = Duration::from_secs(remaining_s).min(READINESS_INTERVAL);
            tokio::time::sleep(pause.min(until_timeout)).await;
        }
    }

    async fn wait(
        &self,
        client: &ApiClient,
        promoted: &api::PromotionReceipt,
        deadline: WaitDeadline,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let fleet = &self.fleet;
        let id = promoted
            .change
            .as_ref()
            .and_then(|change| change.id.parse::<ChangeId>().ok());
        if let (Some(change), Some(id)) = (&promoted.change, id) {
            let shown = status_line(change);
            let outcome = follow::AwaitedChange {
                fleet,
                id,
                author: &change.author,
                shown,
            };
            outcome
                .wait(client, deadline, self.after.aborts_on_failure(), output)
                .await?;
            // Without a rollout, a change serves before any node has it.
            if let (None, Some(number), false) =
                (change.rollout, change.version, promoted.unchanged)
            {
                super::wait::after_publishing(client, fleet, number, deadline, output).await?;
            }
        }
        self.strict
            .verify(client, fleet, id, deadline, output)
            .await
    }

    fn heading(&self, preview: &api::PromotionPreview) -> String {
        let source = match &preview.commit {
            Some(commit) => format!("commit {commit:.12}"),
            None => "the source".into(),
        };
        let owner = match &self.team {
            Some(team) => format!("team {team}"),
            None => "the platform".into(),
        };
        format!("{source} of {owner} from {} to {}", self.from, self.fleet)
    }

    fn format_changes(&self, diff: &api::ConfigurationDiff) -> Vec<String> {
        let mut declared = self.start.expect.clone();
        if self.yes {
            declared.push("removed".into());
        }
        let full_list = "config promote --dry-run";
        let mut lines = vec![format_changes(diff, format_counts(diff), full_list)];
        lines.extend(expectations::format_undeclared(diff, &declared));
        lines
    }

    fn format_preview(&self, preview: &api::PromotionPreview) -> String {
        let mut lines = vec![self.heading(preview)];
        lines.extend(tables::findings(&preview.warnings, &preview.summary));
        lines.push(format_diff_to(&preview.diff, "the promoted source"));
        lines.extend(expectations::format_undeclared(
            &preview.diff,
            &self.start.expect,
        ));
        lines.push(preview.prediction.message.clone());
        lines.join("\n")
    }

    fn format_promoted(
        &self,
        promoted: &api::PromotionReceipt,
        preview: &api::PromotionPreview,
    ) -> String {
        let status = match &promoted.change {
            Some(change) => status_line(change),
            None => format!("fleet {} serves this source", self.fleet),
        };
        let mut lines = Vec::new();
        if promoted.unchanged {
            lines.push(format!("unchanged: {status}"));
        } else {
            lines.push(format!("promoted {}: {status}", self.heading(preview)));
            lines.extend(self.format_changes(&preview.diff));
        }
        lines.extend(tables::findings(&promoted.warnings, &promoted.summary));
        lines.join("\n")
    }
}

fn status_line(change: &api::Change) -> String {
    follow::status_line(
        &change.description,
        change.position,
        change.waits_for.as_deref(),
    )
}

fn is_refusal(error: &anyhow::Error) -> bool {
    let response = error.downcast_ref::<ApiResponseError>();
    response.is_some_and(|response| response.status.is_client_error() && !response.is_token_limit())
}

/// A job whose commit has been replaced has not failed.
fn with_exit_code(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref::<ApiResponseError>() {
        Some(response) if response.kind() == "other-source" => {
            ExitCodeError::with_code(EXIT_SUPERSEDED, response.problem.detail.clone())
        }
        _ => error,
    }
}
