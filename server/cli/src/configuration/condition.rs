//! `config publish --if-empty` and `--if-changed`, for jobs that run again with every synchronisation of a deployment.

use std::time::{Duration, Instant};

use krakend_api::{self as api, PublicationStatus};
use krakend_log::print_stderr;

use super::{PostPublishArgs, default_version::newest_version};
use crate::{
    api_path::fleet_path,
    client::{ApiClient, ApiRequest},
    output::{EXIT_SUPERSEDED, ExitCodeError, OutputFormat},
    response_error::has_status,
};

/// How long to wait for the fleet. A publishing job starts together with the managers, which still have to form their group and
/// create the job's fleet and token.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Flags that make publishing conditional.
#[derive(Clone, Copy, clap::Args)]
pub struct PublishCondition {
    /// Publish only if the fleet has no version, or only versions that every node refused. Waits up to 5 minutes for the managers,
    /// the fleet and the token to become available
    #[arg(long, conflicts_with_all = ["if_changed", "parent", "team"])]
    pub if_empty: bool,
    /// Publish only if the content differs from what this token published last, so that a repeated job does not undo an abort or
    /// a rollback. If it is unchanged, --wait reports that change's outcome. Waits for the managers like --if-empty
    #[arg(long)]
    pub if_changed: bool,
    /// Retry unchanged content that the nodes could not prepare, because they may have got what they lacked; needs an operator's
    /// token
    #[arg(long, requires = "if_changed", conflicts_with = "team")]
    retry_unprepared: bool,
}

/// A job's content that has been published before.
pub struct EarlierVersion {
    number: u64,
    digest: String,
    author: String,
    was_rolled_back: bool,
    has_failed: bool,
    /// The serving version, if a later change has taken this one's place.
    successor: Option<u64>,
}

impl PublishCondition {
    /// With `--if-empty` or `--if-changed`, waits until the fleet can be read.
    pub async fn await_fleet(
        self,
        client: &ApiClient,
        fleet: &str,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        if !self.if_empty && !self.if_changed {
            return Ok(());
        }
        let (started, mut reported) = (Instant::now(), String::new());
        while let Err(error) = newest_version(client, fleet).await {
            if started.elapsed() >= STARTUP_TIMEOUT {
                return Err(error);
            }
            if output == OutputFormat::Table && error.to_string() != reported {
                reported = error.to_string();
                print_stderr!("waiting: {reported}");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Says that nothing was published. With `--wait`, ends with the earlier version's outcome.
    pub async fn report(
        self,
        client: &ApiClient,
        fleet: &str,
        earlier: EarlierVersion,
        after: PostPublishArgs,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let EarlierVersion { number, author, .. } = &earlier;
        let unchanged =
            serde_json::json!({ "number": number, "digest": earlier.digest, "unchanged": true });
        output.print(&unchanged, |_| {
            if self.if_empty {
                format!("unchanged: the fleet already has v{number}")
            } else if earlier.was_rolled_back {
                format!("unchanged: this content was published as v{number} and rolled back, so the fleet does not serve it")
            } else {
                format!("unchanged: {author} published this content last, as v{number}")
            }
        })?;
        // Respect an operator's rollback. Also, nodes on a later version must not count as having this one.
        if earlier.was_rolled_back {
            return Ok(());
        }
        if let Some(later) = earlier.successor {
            let text = format!("the fleet serves v{later}, which was published after v{number}");
            // A pipeline would react to a refusal by rolling back the later version.
            if earlier.has_failed && after.waits() {
                let text = format!("{text}, a version that did not take effect");
                return Err(ExitCodeError::with_code(EXIT_SUPERSEDED, text));
            }
            if output == OutputFormat::Table {
                print_stderr!("{text}");
            }
            return Ok(());
        }
        if self.retry_unprepared && earlier.has_failed {
            retry_if_unprepared(client, fleet, &earlier, output).await?;
        }
        after
            .wait_for_existing(client, fleet, *number, output)
            .await
    }
}

/// A version that failed in its preparation has served no request.
async fn retry_if_unprepared(
    client: &ApiClient,
    fleet: &str,
    earlier: &EarlierVersion,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let path = fleet_path(fleet, &format!("/rollout?version={}", earlier.number));
    let Some(rollout) = client.get::<api::Rollout>(&path).await?.staged else {
        return Ok(());
    };
    let is_unprepared = rollout
        .reason
        .is_some_and(|reason| reason.kind == "not-prepared");
    if is_unprepared && rollout.actions.contains(&api::RolloutAction::Retry) {
        if output == OutputFormat::Table {
            print_stderr!(
                "retrying v{}, because the nodes may have changed since they refused it",
                earlier.number
            );
        }
        let path = fleet_path(fleet, &format!("/rollouts/{}/retry", rollout.id));
        client
            .request(ApiRequest::post(path, &serde_json::json!({})))
            .await?;
    }
    Ok(())
}

async fn newest_versions(
    client: &ApiClient,
    fleet: &str,
    limit: u32,
) -> anyhow::Result<api::VersionList> {
    client
        .get(&fleet_path(fleet, &format!("/versions?limit={limit}")))
        .await
}

/// The newest version, unless the nodes have refused all. A first version that no node accepts leaves the fleet without a
/// ready node, so only an `--if-empty` job can replace it.
pub async fn accepted_version(
    client: &ApiClient,
    fleet: &str,
) -> anyhow::Result<Option<api::VersionSummary>> {
    let versions = newest_versions(client, fleet, 1_000).await?.versions;
    if versions
        .iter()
        .all(|version| version.status == Some(api::VersionStatus::Refused))
    {
        return Ok(None);
    }
    Ok(versions.into_iter().next())
}

impl EarlierVersion {
    pub async fn of_version(
        client: &ApiClient,
        fleet: &str,
        version: api::VersionSummary,
    ) -> anyhow::Result<Self> {
        use api::VersionStatus::{Refused, Staged};
        let serving = newest_versions(client, fleet, 1).await?.serving_version;
        Ok(Self {
            was_rolled_back: was_rolled_back_by_hand(&version),
            has_failed: matches!(version.status, Some(Staged | Refused)),
            successor: serving.filter(|serving| *serving > version.number),
            number: version.number,
            digest: version.digest,
            author: version.author,
        })
    }

    /// The teams' later versions say nothing about the platform's change.
    pub async fn of_change(
        client: &ApiClient,
        fleet: &str,
        published: api::Published,
        owner: &api::Owner,
    ) -> anyhow::Result<Self> {
        let serving = newest_versions(client, fleet, 1).await?.serving_version;
        let mut earlier = Self {
            number: published.number,
            digest: published.digest,
            author: "this job".into(),
            was_rolled_back: false,
            has_failed: false,
            successor: serving.filter(|serving| *serving > published.number),
        };
        let Some(id) = &published.change else {
            return Ok(earlier);
        };
        let change: api::Change = match client
            .get(&fleet_path(fleet, &format!("/changes/{id}")))
            .await
        {
            Err(error) if has_status(&error, http::StatusCode::NOT_FOUND) => return Ok(earlier),
            fetched => fetched?,
        };
        earlier.author = change.author;
        earlier.was_rolled_back = change.status == PublicationStatus::Reverted;
        earlier.has_failed =
            change.status != PublicationStatus::Served && !change.status.is_pending();
        if change.status.is_pending()
            || [&owner.newest_change, &owner.serving_change].contains(&&published.change)
        {
            earlier.successor = None;
        }
        Ok(earlier)
    }
}

/// Whether the version was undone by `config rollback`. A staged rollout that rolled back reports that outcome itself.
fn was_rolled_back_by_hand(version: &api::VersionSummary) -> bool {
    version.status == Some(api::VersionStatus::RolledBack)
        && version
            .rollout_phase
            .is_none_or(|it| it == api::RolloutPhase::Complete)
}
