//! The versions that commands use by default: the newest, the serving one, and the target of `config rollback`.

use anyhow::bail;
use krakend_api as api;
use krakend_log::print_stderr;

use crate::{
    api_path::percent_encode,
    client::ApiClient,
    fleet_lookup,
    hint::fleet_flag,
    output::{EXIT_USAGE, ExitCodeError},
    tables,
};

/// The maximum number of versions listed when the user has to choose one.
const MAX_LISTED_VERSIONS: u32 = 10;

/// Returns the last healthy version before the newest. If `is_interactive` and the newest version is also healthy, fails so that
/// the user names the target explicitly.
pub async fn last_good(
    client: &ApiClient,
    fleet: &str,
    is_interactive: bool,
) -> anyhow::Result<u64> {
    let details = fleet_lookup::find_fleet(client, fleet).await?;
    let Some(to) = details.roll_back_to else {
        let newest = newest_version(client, fleet).await?;
        let cause = match newest.filter(|newest| newest.is_rollback) {
            Some(rollback) => format!(
                "v{} of fleet {fleet} is a rollback itself, so going further back needs a number",
                rollback.number
            ),
            None => format!("no other version of fleet {fleet} is known to have served well"),
        };
        bail!("{cause}: pick one from `config list --fleet {fleet}`");
    };
    if !is_interactive || !details.serves_well {
        return Ok(to);
    }
    let path = format!(
        "/v1/fleets/{}/versions?limit={MAX_LISTED_VERSIONS}",
        percent_encode(fleet)
    );
    let versions: api::VersionList = client.get(&path).await?;
    Err(ExitCodeError::with_code(
        EXIT_USAGE,
        format_choices(fleet, to, &versions),
    ))
}

fn format_choices(fleet: &str, to: u64, versions: &api::VersionList) -> String {
    let newest = versions.versions.first().map_or(0, |it| it.number);
    let fleet_flag = fleet_flag(fleet);
    format!(
        "v{newest}, the newest version of fleet {fleet}, serves well: which one do you want back?\n\n{}\n\n\
         Name it: `config rollback {to}{fleet_flag}` goes to the last that served well before, as --yes does.",
        tables::versions(versions, fleet)
    )
}

/// Returns `number`, or else the serving version. Falls back to the newest, because managers of release 0.1 report no serving
/// version.
pub async fn number_or_serving(
    client: &ApiClient,
    fleet: &str,
    number: Option<u64>,
) -> anyhow::Result<u64> {
    let named_or_serving = match number {
        Some(number) => Some(number),
        None => fetch_newest(client, fleet).await?.serving_version,
    };
    number_or_newest(client, fleet, named_or_serving).await
}

/// Fetches the newest version, together with the number of the serving one.
async fn fetch_newest(client: &ApiClient, fleet: &str) -> anyhow::Result<api::VersionList> {
    client
        .get(&format!(
            "/v1/fleets/{}/versions?limit=1",
            percent_encode(fleet)
        ))
        .await
}

/// If the command used its default version (`chose_default`), prints a note when the fleet does not serve its newest version.
/// Errors are ignored.
pub async fn note_unserved_newest(client: &ApiClient, fleet: &str, chose_default: bool) {
    use api::RolloutPhase::{RolledBack, RollingBack};
    if chose_default
        && let Ok(list) = fetch_newest(client, fleet).await
        && let Some(newest) = list.versions.first()
        && let Some(served) = list.serving_version.filter(|it| *it != newest.number)
    {
        let outcome = match newest.rollout_phase {
            Some(RolledBack | RollingBack) => "was rolled back",
            Some(_) => "has not completed its rollout",
            None => "was refused by the nodes",
        };
        let (number, fleet_flag) = (newest.number, fleet_flag(fleet));
        print_stderr!(
            "note: v{number}, the newest version, {outcome}, and fleet {fleet} serves v{served}: see `config diff {served} {number}{fleet_flag}`"
        );
    }
}

pub async fn newest_version(
    client: &ApiClient,
    fleet: &str,
) -> anyhow::Result<Option<api::VersionSummary>> {
    let path = format!("/v1/fleets/{}/versions?limit=1", percent_encode(fleet));
    let list: api::VersionList = client.get(&path).await?;
    Ok(list.versions.into_iter().next())
}

pub async fn number_or_newest(
    client: &ApiClient,
    fleet: &str,
    number: Option<u64>,
) -> anyhow::Result<u64> {
    if let Some(number) = number {
        return Ok(number);
    }
    match newest_version(client, fleet).await? {
        Some(newest) => Ok(newest.number),
        None => {
            bail!(
                "fleet {fleet} has no version yet; publish one with `config publish FILE{}`",
                fleet_flag(fleet)
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rollback_message_lists_the_versions_and_how_to_select_one() {
        let version = |number| api::VersionSummary {
            number,
            digest: String::new(),
            parent: None,
            author: "maria".into(),
            message: format!("change {number}"),
            published_at: String::new(),
            size_bytes: 1,
            pruned: false,
            rollout_phase: None,
            status: None,
            replaces: None,
            is_rollback: false,
            from_pipeline: false,
            teams: Vec::new(),
        };
        let versions = api::VersionList {
            versions: vec![version(3), version(2), version(1)],
            serving_version: Some(3),
            next_cursor: None,
        };
        let text = format_choices("edge", 2, &versions);
        assert!(
            text.starts_with("v3, the newest version of fleet edge,"),
            "{text}"
        );
        assert!(text.contains("change 1") && text.contains("`config rollback 2 --fleet edge`"));
        assert!(format_choices("default", 2, &versions).contains("`config rollback 2`"));
    }
}
