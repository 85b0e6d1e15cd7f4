//! `config publish --if-empty` and `--if-changed`, for jobs that run again with every synchronisation of a deployment.

use std::time::{Duration, Instant};

use krakend_api as api;
use krakend_log::print_stderr;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::{default_version::newest_version, diff_request::DiffRequest};
use crate::{api_path::percent_encode, client::ApiClient, output::OutputFormat, teams::has_teams};

/// How long to wait for the fleet. A publishing job starts together with the managers, which still have to form their group and
/// create the job's fleet and token.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const PAGE_SIZE: usize = 1_000;
/// How many of the newest versions are searched to detect that a job reverts to earlier content.
const MAX_REVERT_VERSIONS: usize = 20;
/// The lowest feature level that supports declaring expected findings.
const DECLARATION_LEVEL: u32 = 12;

/// Flags that make publishing conditional.
#[derive(Clone, Copy, clap::Args)]
pub struct PublishCondition {
    /// Publish only if the fleet has no version, or only versions that every node refused. Waits up to 5 minutes for the managers,
    /// the fleet and the token to become available
    #[arg(long, conflicts_with_all = ["if_changed", "parent"])]
    pub if_empty: bool,
    /// Publish only if the content differs from the last version that this token published, so that a repeated job does not undo an
    /// abort or a rollback. If it is unchanged, --wait reports that version's outcome. Waits for the managers like --if-empty
    #[arg(long)]
    pub if_changed: bool,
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

    /// Returns the existing version, if any, that makes publishing `document` unnecessary.
    pub async fn existing_version(
        self,
        client: &ApiClient,
        fleet: &str,
        document: &[u8],
    ) -> anyhow::Result<Option<api::VersionSummary>> {
        if self.if_empty {
            // Refused versions do not count. A first version that no node accepts leaves the fleet without a ready node, so only
            // an `--if-empty` job can replace it.
            let path = format!(
                "/v1/fleets/{}/versions?limit={PAGE_SIZE}",
                percent_encode(fleet)
            );
            let mut versions = client.get::<api::VersionList>(&path).await?.versions;
            let is_refused =
                |it: &api::VersionSummary| it.status == Some(api::VersionStatus::Refused);
            if versions.iter().all(is_refused) {
                versions.clear();
            }
            return Ok(versions.into_iter().next());
        }
        if !self.if_changed {
            return Ok(None);
        }
        let Some(last) = last_published_by_token(client, fleet)
            .await?
            .filter(|it| !it.pruned)
        else {
            return Ok(None);
        };
        let has_teams = has_teams(client, fleet).await?;
        let is_same = has_content(&last, document)
            || (has_teams && has_platform_content(client, fleet, &last, document).await);
        Ok(is_same.then_some(last))
    }

    /// Returns the findings to declare as expected when a job reverts to content that the fleet has served before. `helm
    /// rollback` cannot pass `--expect` itself.
    pub async fn revert_expectations(
        self,
        client: &ApiClient,
        fleet: &str,
        document: &[u8],
    ) -> anyhow::Result<Vec<String>> {
        if !self.if_changed {
            return Ok(Vec::new());
        }
        let level: api::FeatureLevel = client.get("/v1/feature-level").await?;
        let path = format!(
            "/v1/fleets/{}/versions?limit={MAX_REVERT_VERSIONS}",
            percent_encode(fleet)
        );
        let versions = client.get::<api::VersionList>(&path).await?.versions;
        let is_candidate = |it: &&api::VersionSummary| {
            level.level >= DECLARATION_LEVEL
                && !it.pruned
                && it.status == Some(api::VersionStatus::Served)
        };
        let has_teams = has_teams(client, fleet).await?;
        for version in versions.iter().filter(is_candidate) {
            if has_content(version, document)
                || (has_teams && has_platform_content(client, fleet, version, document).await)
            {
                // An enforced policy refuses every declaration, so its judge decides alone.
                if crate::policy::lookup::fetch(client, fleet)
                    .await?
                    .enforcement
                    .is_some()
                {
                    break;
                }
                let diff =
                    super::removed_endpoints::diff_against_served(client, document, fleet).await?;
                return Ok(diff.declarable.into_iter().map(|it| it.expect).collect());
            }
        }
        Ok(Vec::new())
    }

    /// `--if-changed` finds its previous input only in the version history, so it needs its own version even if another author
    /// has just published the same content. Otherwise a later run would undo a rollback of that content, or miss a revert.
    pub fn query_parameter(self) -> Option<String> {
        self.if_changed.then(|| "even_if_unchanged=true".to_owned())
    }

    /// Prints the response of a publication that changed nothing.
    pub fn report_unchanged(
        self,
        version: &api::VersionSummary,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let number = version.number;
        let unchanged =
            serde_json::json!({ "number": number, "digest": version.digest, "unchanged": true });
        output.print(&unchanged, |_| {
            if self.if_empty {
                format!("unchanged: the fleet already has v{number}")
            } else if was_rolled_back_by_hand(version) {
                format!("unchanged: this content was published as v{number} and rolled back, so the fleet does not serve it")
            } else {
                format!(
                    "unchanged: {} published this content last, as v{number}",
                    version.author
                )
            }
        })
    }
}

/// Compares digests, because a token that may only publish cannot read a version's document.
fn has_content(version: &api::VersionSummary, document: &[u8]) -> bool {
    let Ok(document) = serde_json::from_slice::<Value>(document) else {
        return false;
    };
    let canonical = serde_json_canonicalizer::to_vec(&document);
    canonical.is_ok_and(|canonical| hex::encode(Sha256::digest(canonical)) == version.digest)
}

/// In a fleet with teams a version also has their endpoints, so only a manager can compare it.
async fn has_platform_content(
    client: &ApiClient,
    fleet: &str,
    version: &api::VersionSummary,
    document: &[u8],
) -> bool {
    let request = DiffRequest {
        fleet,
        from: Some(version.number),
        document: Some(document.to_vec()),
        ..DiffRequest::default()
    };
    version.teams.is_empty()
        && request
            .send(client)
            .await
            .is_ok_and(|diff| diff.changes.is_empty())
}

/// Whether the version was undone by `config rollback`. A staged rollout that rolled back reports that outcome itself.
pub(super) fn was_rolled_back_by_hand(version: &api::VersionSummary) -> bool {
    version.status == Some(api::VersionStatus::RolledBack)
        && version
            .rollout_phase
            .is_none_or(|it| it == api::RolloutPhase::Complete)
}

/// Returns the version that the fleet serves, if that is later than `version`.
pub(super) async fn successor(
    client: &ApiClient,
    fleet: &str,
    version: &api::VersionSummary,
) -> anyhow::Result<Option<u64>> {
    let list: api::VersionList = client
        .get(&format!(
            "/v1/fleets/{}/versions?limit=1",
            percent_encode(fleet)
        ))
        .await?;
    Ok(list.serving_version.filter(|it| *it > version.number))
}

async fn last_published_by_token(
    client: &ApiClient,
    fleet: &str,
) -> anyhow::Result<Option<api::VersionSummary>> {
    let session: api::Session = client.get("/v1/session").await?;
    let mut cursor = String::new();
    loop {
        let path = format!(
            "/v1/fleets/{}/versions?limit={PAGE_SIZE}{cursor}",
            percent_encode(fleet)
        );
        let page: api::VersionList = client.get(&path).await?;
        let found = page
            .versions
            .into_iter()
            .find(|it| it.author == session.name && !it.is_rollback);
        match page.next_cursor {
            Some(next) if found.is_none() => cursor = format!("&cursor={next}"),
            _ => return Ok(found),
        }
    }
}
