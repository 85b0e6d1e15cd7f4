//! Sends the publish request with its parent version, and reports what the new version changed.

use anyhow::bail;
use http::Method;
use krakend_api as api;

use super::{
    default_version::newest_version, diff_request::DiffRequest, diff_text::format_diff_summary,
    wait,
};
use crate::{
    api_path::percent_encode,
    changes::follow::ChangeProgress,
    client::{ApiClient, ApiRequest},
    output::{EXIT_REFUSED, EXIT_SUPERSEDED, EXIT_TIMEOUT, ExitCodeError, OutputFormat},
    response_error::ApiResponseError,
    rollout::{self, WaitArgs},
    tables,
};

/// Flags that control the output, waiting and aborting after a version is published.
#[derive(Clone, Copy, clap::Args)]
pub struct PostPublishArgs {
    #[command(flatten)]
    wait: WaitArgs,
    /// Abort this version's rollout if it halts or the wait times out, and wait until the nodes have rolled back. The exit code
    /// remains 3 or 4
    #[arg(long, requires = "wait")]
    abort_on_failure: bool,
    /// Show the values of changed secrets; they are hidden by default because output ends up in logs
    #[arg(long)]
    show_secrets: bool,
}

impl PostPublishArgs {
    pub fn waits(self) -> bool {
        self.wait.deadline().is_some()
    }

    pub fn deadline(self) -> Option<rollout::WaitDeadline> {
        self.wait.deadline()
    }

    pub fn aborts_on_failure(self) -> bool {
        self.abort_on_failure
    }

    /// With `--wait`, waits until the nodes have applied the version that was just published.
    pub async fn wait(
        self,
        client: &ApiClient,
        fleet: &str,
        published: &api::Published,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let result = match (published.rollout, self.wait.deadline()) {
            (Some(id), Some(_)) => {
                let followed = self.wait.follow(client, fleet, id, output).await;
                with_outcome_of_change(client, fleet, published, followed).await
            }
            (None, Some(deadline)) => {
                return wait::after_publishing(client, fleet, published.number, deadline, output)
                    .await;
            }
            (_, None) => return Ok(()),
        };
        if result.is_ok() {
            wait::report_uncounted_nodes(client, fleet, published.number, output).await;
        }
        self.abort_if_failed(client, fleet, published.number, result, output)
            .await
    }

    /// Like [`Self::wait`], for a version that was published earlier.
    pub async fn wait_for_existing(
        self,
        client: &ApiClient,
        fleet: &str,
        number: u64,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let Some(deadline) = self.wait.deadline() else {
            return Ok(());
        };
        let result = wait::after_publishing(client, fleet, number, deadline, output).await;
        self.abort_if_failed(client, fleet, number, result, output)
            .await
    }

    /// With `--wait`, waits until the nodes have left a rollout that was taken back.
    pub async fn wait_for_rollback(
        self,
        client: &ApiClient,
        fleet: &str,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let Some(deadline) = self.wait.deadline() else {
            return Ok(());
        };
        let Ok(current) = rollout::lookup::find(client, fleet, None).await else {
            return Ok(());
        };
        if current.summary.phase == api::RolloutPhase::RollingBack {
            let last = rollout::follow::follow(client, fleet, current.summary.id, deadline, output)
                .await?;
            if !last.summary.phase.is_over() || !last.summary.unconfirmed_nodes.is_empty() {
                rollout::follow::verdict(&last.summary, deadline)?;
            }
        }
        crate::seatless::wait_for_version(client, fleet, current.summary.from_version, deadline)
            .await
    }

    async fn abort_if_failed(
        self,
        client: &ApiClient,
        fleet: &str,
        number: u64,
        mut result: anyhow::Result<()>,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let exit = result.as_mut().err().and_then(|it| it.downcast_mut());
        let is_failure = |it: &&mut ExitCodeError| matches!(it.code, EXIT_REFUSED | EXIT_TIMEOUT);
        if let Some(exit) = exit.filter(is_failure).filter(|_| self.abort_on_failure) {
            let text = &exit.message;
            exit.message = match wait::abort_unfinished(client, fleet, number, output).await {
                Ok(None) => return result,
                Ok(Some(line)) => {
                    format!("{}\naborted; {line}", exit.cause.as_ref().unwrap_or(text))
                }
                Err(error) => {
                    format!("{text}\nthe rollout of v{number} could not be aborted: {error:#}")
                }
            };
        }
        result
    }
}

/// A rollout does not say that its change was rejected or taken back.
async fn with_outcome_of_change(
    client: &ApiClient,
    fleet: &str,
    published: &api::Published,
    mut followed: anyhow::Result<()>,
) -> anyhow::Result<()> {
    let exit = followed
        .as_mut()
        .err()
        .and_then(|error| error.downcast_mut::<ExitCodeError>());
    let (Some(exit), Some(Ok(id))) = (exit, published.change.as_deref().map(str::parse)) else {
        return followed;
    };
    let Ok(change) = ChangeProgress::fetch(client, fleet, id).await else {
        return followed;
    };
    match change.status {
        api::PublicationStatus::Served if exit.code == EXIT_SUPERSEDED => return Ok(()),
        api::PublicationStatus::Superseded => exit.code = EXIT_SUPERSEDED,
        api::PublicationStatus::Failed => {}
        _ => return followed,
    }
    let rollout = rollout::lookup::find(client, fleet, published.rollout)
        .await
        .ok();
    let reason = rollout.and_then(|rollout| rollout.summary.reason);
    if reason.is_none_or(|reason| reason.kind == "aborted") {
        exit.message = change.description;
    }
    followed
}

/// Publishes a document as the next version after `parent`, which is a number or a digest and defaults to the newest version.
pub async fn publish(
    client: &ApiClient,
    body: Vec<u8>,
    fleet: &str,
    message: &str,
    parent: Option<&str>,
    parameters: &[String],
) -> anyhow::Result<api::Published> {
    let extra_query: String = parameters.iter().flat_map(|it| ["&", it]).collect();
    let precondition = match parent_digest(client, fleet, parent).await? {
        Some(digest) => ("if-match", format!("\"{digest}\"")),
        None => ("if-none-match", "*".into()),
    };
    let request = ApiRequest {
        method: Method::POST,
        path: format!(
            "/v1/fleets/{}/versions?message={}{extra_query}",
            percent_encode(fleet),
            percent_encode(message)
        ),
        headers: vec![
            precondition,
            ("idempotency-key", uuid::Uuid::new_v4().to_string()),
            ("content-type", "application/json".into()),
        ],
        body,
        ..ApiRequest::default()
    };
    let response = client.request(request).await;
    let response = response.map_err(|error| match error.downcast::<ApiResponseError>() {
        Ok(api_error) => api_error.with_parent_hint().into(),
        Err(error) => error,
    });
    Ok(serde_json::from_slice(&response?)?)
}

/// Resolves `parent` to a digest. Returns `None` for version 0, which means that the fleet has no version yet.
async fn parent_digest(
    client: &ApiClient,
    fleet: &str,
    parent: Option<&str>,
) -> anyhow::Result<Option<String>> {
    let Some(parent) = parent else {
        return Ok(newest_version(client, fleet)
            .await?
            .map(|newest| newest.digest));
    };
    let number = match parent.trim_start_matches('v').parse::<u64>() {
        Ok(0) => return Ok(None),
        Ok(number) => number,
        Err(_) => return Ok(Some(parent.to_owned())),
    };
    // Use the version list, which has the digest even after the version's document was pruned.
    let before = number.saturating_add(1);
    let path = format!(
        "/v1/fleets/{}/versions?limit=1&cursor={before}",
        percent_encode(fleet)
    );
    let list: api::VersionList = client.get(&path).await?;
    match list.versions.into_iter().find(|it| it.number == number) {
        Some(version) => Ok(Some(version.digest)),
        None => bail!("the fleet {fleet} has no version {number}"),
    }
}

/// The details printed after publishing. The publication has already succeeded, so details that cannot be fetched are omitted.
#[derive(Default)]
pub struct PublishReport {
    pub staged: Option<api::StagedRollout>,
    /// The diff against the version that the new one replaces on the nodes.
    pub diff: Option<api::ConfigurationDiff>,
}

/// The manager's response, with the result of comparing the version's protections with those it replaces.
#[derive(serde::Serialize)]
struct PrintedVersion<'p, R> {
    #[serde(flatten)]
    response: &'p R,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    lost_protections: &'p [String],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    changed_protections: &'p [String],
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    protections_unchecked: bool,
}

/// Prints the published version. Table output also shows what it changes and what happens next.
pub async fn print_report(
    client: &ApiClient,
    fleet: &str,
    published: &api::Published,
    note: &str,
    after: PostPublishArgs,
    output: OutputFormat,
) -> anyhow::Result<PublishReport> {
    let mut changes = VersionChanges::default();
    let mut staged = None;
    if !published.unchanged {
        changes = VersionChanges::fetch(client, fleet, published.number, after).await;
        if output == OutputFormat::Table && published.rollout.is_some() {
            staged = rollout::lookup::find(client, fleet, published.rollout)
                .await
                .ok();
        }
    }
    let plan = staged
        .as_ref()
        .map(|staged| rollout::format_plan(staged, after.wait));
    changes.print(published, tables::published(published, note), plan, output)?;
    Ok(PublishReport {
        staged,
        diff: changes.diff,
    })
}

/// The diff between a published version and the version that it replaces.
#[derive(Default)]
pub struct VersionChanges {
    diff: Option<api::ConfigurationDiff>,
    has_failed: bool,
}

impl VersionChanges {
    pub async fn fetch(
        client: &ApiClient,
        fleet: &str,
        number: u64,
        after: PostPublishArgs,
    ) -> Self {
        let diff = diff_against_replaced(client, fleet, number, after.show_secrets).await;
        Self {
            has_failed: diff.is_err(),
            diff: diff.unwrap_or_default(),
        }
    }

    /// Prints the manager's response with the protections that are lost or changed.
    pub fn print(
        &self,
        response: &impl serde::Serialize,
        heading: String,
        next_step: Option<String>,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let diff = self.diff.as_ref();
        let printed = PrintedVersion {
            response,
            lost_protections: diff.map_or(&[], |diff| &diff.lost_protections),
            changed_protections: diff.map_or(&[], |diff| &diff.changed_protections),
            protections_unchecked: self.has_failed,
        };
        let mut lines = vec![heading];
        lines.extend(diff.map(format_diff_summary));
        if self.has_failed {
            lines.push(
                "warning: the diff failed, so lost protections are not listed; run `config diff`"
                    .into(),
            );
        }
        lines.extend(next_step);
        output.print(&printed, |_| lines.join("\n"))
    }
}

/// Fetches the diff against the previously serving version. Returns `None` for a fleet's first version.
async fn diff_against_replaced(
    client: &ApiClient,
    fleet: &str,
    number: u64,
    show_secrets: bool,
) -> anyhow::Result<Option<api::ConfigurationDiff>> {
    let request = DiffRequest {
        fleet,
        to: Some(number),
        show_secrets,
        ..DiffRequest::default()
    };
    let diff = request.send(client).await?;
    Ok((diff.from > 0).then_some(diff))
}
