//! Going back: where `config rollback` goes when no version is named, and a newest version that was rolled back.

use anyhow::Context;
use krakend_api as api;
use krakend_log::tell;

use super::newest;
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

/// Tells whoever `took` the newest version without naming it that the fleet does not serve it. It is a note: no failure here
/// fails the command.
pub async fn note_newest(client: &ApiClient, fleet: &str, took: bool) {
    use api::RolloutPhase::{RolledBack, RollingBack};
    if took
        && let Ok(Some(newest)) = newest(client, fleet).await
        && matches!(newest.rollout_phase, Some(RolledBack | RollingBack))
        && let Ok(found) = members::fleet(client, fleet).await
        && let Some(served) = found.completed_version.filter(|it| *it != newest.number)
    {
        let (number, named) = (newest.number, flag(fleet));
        tell!(
            "note: v{number}, the newest version, was rolled back, and fleet {fleet} serves v{served}: see `config diff {served} {number}{named}`"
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
        };
        let versions = api::VersionList {
            versions: vec![version(3), version(2), version(1)],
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
