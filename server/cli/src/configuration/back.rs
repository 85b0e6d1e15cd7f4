//! The version to which `config rollback` goes where none is named.

use anyhow::Context;
use krakend_api as api;

use crate::{
    client::ApiClient,
    commands::encode,
    members::{all_fleets, is_one_of},
    output::{Ended, WRONG_USE},
    tables,
};

/// Versions that are shown to who has to choose one.
const MAX_SHOWN: u32 = 10;

/// The last version that served well before the newest. `asks`: from one that serves well nobody goes back without naming where to.
pub async fn last_good(client: &ApiClient, fleet: &str, asks: bool) -> anyhow::Result<u64> {
    let all = all_fleets(client, "").await?;
    is_one_of(&all, fleet)?;
    let found = all.fleets.into_iter().find(|it| it.name == fleet);
    let to = found.as_ref().and_then(|it| it.roll_back_to);
    let to = to.with_context(|| {
        format!("no other version of fleet {fleet} is known to have served well: pick one from `config list --fleet {fleet}`")
    })?;
    if !asks || !found.is_some_and(|it| it.serves_well) {
        return Ok(to);
    }
    let path = format!("/v1/fleets/{}/versions?limit={MAX_SHOWN}", encode(fleet));
    let versions: api::VersionList = client.get(&path).await?;
    Err(Ended::with(WRONG_USE, question(fleet, to, &versions)))
}

fn question(fleet: &str, to: u64, versions: &api::VersionList) -> String {
    let newest = versions.versions.first().map_or(0, |it| it.number);
    let named = match fleet {
        "default" => String::new(),
        fleet => format!(" --fleet {fleet}"),
    };
    format!(
        "v{newest}, the newest version of fleet {fleet}, serves well: which one do you want back?\n\n{}\n\n\
         Name it: `config rollback {to}{named}` goes to the last that served well before, as --yes does.",
        tables::versions(versions)
    )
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
