//! The platform's `--if-changed` below feature level 14, where the managers do not decide it. Frozen: these
//! are the rules of release 0.3.

use krakend_api as api;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::{diff_request::DiffRequest, expectations};
use crate::{api_path::percent_encode, client::ApiClient, rollout, teams::has_teams};

const PAGE_SIZE: usize = 1_000;
/// How many of the newest versions are searched to detect that a job reverts to earlier content.
const MAX_REVERT_VERSIONS: usize = 20;
/// The lowest feature level that supports declaring expected findings.
const DECLARATION_LEVEL: u32 = 12;
/// The job finds its previous input only in the version history, so it needs its own version even if another author has just
/// published the same content.
pub const OWN_VERSION: &str = "even_if_unchanged=true";

/// The token's last version, if that makes publishing `document` unnecessary.
pub async fn repeated_version(
    client: &ApiClient,
    fleet: &str,
    document: &[u8],
    declared: &[String],
) -> anyhow::Result<Option<api::VersionSummary>> {
    let Some(last) = last_published_by_token(client, fleet)
        .await?
        .filter(|last| !last.pruned)
    else {
        return Ok(None);
    };
    let has_teams = has_teams(client, fleet).await?;
    let is_same = has_content(&last, document)
        || (has_teams && has_platform_content(client, fleet, &last, document).await);
    if !is_same || declares_more(client, fleet, &last, declared).await {
        return Ok(None);
    }
    Ok(Some(last))
}

/// Returns the findings to declare as expected when a job reverts to content that the fleet has served before. `helm
/// rollback` cannot pass `--expect` itself.
pub async fn revert_expectations(
    client: &ApiClient,
    fleet: &str,
    document: &[u8],
) -> anyhow::Result<Vec<String>> {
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
            // Old content alone never excuses a lost protection.
            let findings = diff.declarable.into_iter().map(|change| change.expect);
            return Ok(findings
                .filter(|finding| !expectations::covers("rejections-gone", finding))
                .collect());
        }
    }
    Ok(Vec::new())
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

/// Whether the rollout of `version` failed on a finding, and the job now declares an expected finding that it did not declare
/// then.
async fn declares_more(
    client: &ApiClient,
    fleet: &str,
    version: &api::VersionSummary,
    declared: &[String],
) -> bool {
    let has_failed = matches!(
        version.rollout_phase,
        Some(api::RolloutPhase::RolledBack | api::RolloutPhase::Halted)
    );
    if !has_failed || declared.is_empty() {
        return false;
    }
    let Ok(latest) = rollout::lookup::find(client, fleet, None).await else {
        return false;
    };
    let is_aborted = (latest.summary.reason.as_ref()).is_some_and(|it| it.kind == "aborted");
    let is_new = |it: &String| {
        !latest
            .expected
            .iter()
            .any(|known| expectations::covers(it, known) && expectations::covers(known, it))
    };
    latest.summary.version == version.number && !is_aborted && declared.iter().any(is_new)
}
