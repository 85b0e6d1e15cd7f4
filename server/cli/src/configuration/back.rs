//! The versions that commands choose when none is named: the serving one, and the one that `config rollback` goes to.

use anyhow::Context;
use krakend_api as api;
use krakend_log::print_stderr;

use super::number_or_newest;
use crate::{
    client::ApiClient,
    commands::encode,
    fleets::flag,
    members,
    output::{Ended, WRONG_USE},
    tables,
};

/// Versions that are shown to who has to choose one.
const MAX_SHOWN: u32 = 10;

/// The last version that served well before the newest. `asks`: from one that serves well nobody goes back without naming where to.
pub async fn last_good(client: &ApiClient, fleet: &str, asks: bool) -> anyhow::Result<u64> {
    let found = members::fleet(client, fleet).await?;
    let to = found.roll_back_to.with_context(|| {
        format!("no other version of fleet {fleet} is known to have served well: pick one from `config list --fleet {fleet}`")
    })?;
    if !asks || !found.serves_well {
        return Ok(to);
    }
    let path = format!("/v1/fleets/{}/versions?limit={MAX_SHOWN}", encode(fleet));
    let versions: api::VersionList = client.get(&path).await?;
    Err(Ended::with(WRONG_USE, question(fleet, to, &versions)))
}

fn question(fleet: &str, to: u64, versions: &api::VersionList) -> String {
    let newest = versions.versions.first().map_or(0, |it| it.number);
    let named = flag(fleet);
    format!(
        "v{newest}, the newest version of fleet {fleet}, serves well: which one do you want back?\n\n{}\n\n\
         Name it: `config rollback {to}{named}` goes to the last that served well before, as --yes does.",
        tables::versions(versions)
    )
}

/// Managers of release 0.1 name no serving version.
pub async fn number_or_serving(
    client: &ApiClient,
    fleet: &str,
    number: Option<u64>,
) -> anyhow::Result<u64> {
    let named_or_serving = match number {
        Some(number) => Some(number),
        None => head(client, fleet).await?.serving_version,
    };
    number_or_newest(client, fleet, named_or_serving).await
}

/// The newest version, and the number of the serving one.
async fn head(client: &ApiClient, fleet: &str) -> anyhow::Result<api::VersionList> {
    client
        .get(&format!("/v1/fleets/{}/versions?limit=1", encode(fleet)))
        .await
}

/// Tells the caller who `chose_default` that the fleet does not serve its newest version. No failure here fails the command.
pub async fn note_unserved_newest(client: &ApiClient, fleet: &str, chose_default: bool) {
    use api::RolloutPhase::{RolledBack, RollingBack};
    if chose_default
        && let Ok(list) = head(client, fleet).await
        && let Some(newest) = list.versions.first()
        && let Some(served) = list.serving_version.filter(|it| *it != newest.number)
    {
        let fate = match newest.rollout_phase {
            Some(RolledBack | RollingBack) => "was rolled back",
            Some(_) => "has not completed its rollout",
            None => "was refused by the nodes",
        };
        let (number, named) = (newest.number, flag(fleet));
        print_stderr!(
            "note: v{number}, the newest version, {fate}, and fleet {fleet} serves v{served}: see `config diff {served} {number}{named}`"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_has_to_choose_a_version_reads_which_there_are_and_how_to_name_one() {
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
        };
        let versions = api::VersionList {
            versions: vec![version(3), version(2), version(1)],
            serving_version: Some(3),
            next_cursor: None,
        };
        let text = question("edge", 2, &versions);
        assert!(
            text.starts_with("v3, the newest version of fleet edge,"),
            "{text}"
        );
        assert!(text.contains("change 1") && text.contains("`config rollback 2 --fleet edge`"));
        assert!(question("default", 2, &versions).contains("`config rollback 2`"));
    }
}
