//! Guards against a missing `--fleet`. A change to an unused `default` fails, and one to any other
//! fleet without nodes is reported.

use std::time::Duration;

use krakend_api as api;

use crate::{
    client::ApiClient,
    default_fleet,
    fleet_lookup::{STALE_READ, all_fleets},
};

/// A command must not hang on a lookup that it can do without.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_NAMED_FLEETS: usize = 10;

/// No fleet is named, and `default` is hardly the one that is meant.
#[derive(Debug, thiserror::Error)]
#[error(
    "nothing was changed, because fleet default has never had a version or a node: select one of {0} with --fleet, KRAKEND_CM_FLEET or a profile, or pass `--fleet default`"
)]
pub struct UnnamedFleetError(String);

/// Fails if other fleets exist, and `default` was never used.
pub async fn ensure_default_is_meant(client: &ApiClient) -> anyhow::Result<()> {
    // The local state needs no leader. If that cannot be read, the command reports the cause itself.
    let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, all_fleets(client, STALE_READ));
    if let Ok(Ok(list)) = lookup.await
        && check_default(&list.fleets).is_err()
    {
        check_default(&all_fleets(client, "").await?.fleets)?;
    }
    Ok(())
}

fn check_default(fleets: &[api::Fleet]) -> Result<(), UnnamedFleetError> {
    let is_default = |fleet: &&api::Fleet| fleet.name == default_fleet::BUILT_IN;
    let is_unused =
        |fleet: &api::Fleet| fleet.version.is_none() && fleet.nodes == 0 && !fleet.has_had_nodes;
    let others = fleets.iter().filter(|fleet| !is_default(fleet));
    let others = Vec::from_iter(others.map(|fleet| fleet.name.as_str()));
    if others.is_empty() || !fleets.iter().find(is_default).is_some_and(is_unused) {
        return Ok(());
    }
    Err(UnnamedFleetError(list_names(&others)))
}

fn list_names(names: &[&str]) -> String {
    let mut listed = names[..names.len().min(MAX_NAMED_FLEETS)].join(", ");
    if names.len() > MAX_NAMED_FLEETS {
        listed += &format!(" and {} more", names.len() - MAX_NAMED_FLEETS);
    }
    listed
}

/// Prints a notice to standard error if `fleet` has no nodes. The manager lists only the fleets
/// that the caller may see.
pub async fn report(client: &ApiClient, fleet: &str) {
    let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, all_fleets(client, STALE_READ));
    if let Ok(Ok(list)) = lookup.await
        && let Some(notice) = format_notice(&list.fleets, fleet)
    {
        krakend_log::print_stderr!("{notice}");
    }
}

fn format_notice(fleets: &[api::Fleet], name: &str) -> Option<String> {
    if fleets.iter().find(|fleet| fleet.name == name)?.nodes > 0 {
        return None;
    }
    let effect = format!("fleet {name} has no nodes, so this change reaches no gateway yet");
    let with_nodes = fleets.iter().filter(|fleet| fleet.nodes > 0);
    let names: Vec<_> = with_nodes.map(|fleet| fleet.name.as_str()).collect();
    if names.is_empty() {
        return Some(format!("note: {effect}"));
    }
    let listed = list_names(&names);
    Some(format!(
        "warning: {effect}. Nodes are in {listed}: select a fleet with --fleet, KRAKEND_CM_FLEET or a profile"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unused_default_is_refused_only_beside_other_fleets() {
        let fleet = |name: &str| api::Fleet {
            name: name.into(),
            ..api::Fleet::default()
        };
        assert!(check_default(&[fleet("default")]).is_ok());
        let error = check_default(&[fleet("default"), fleet("shop")]).expect_err("unused");
        assert!(error.to_string().contains("one of shop with"), "{error}");
        let published = api::Fleet {
            version: Some(1),
            ..fleet("default")
        };
        let stopped = api::Fleet {
            has_had_nodes: true,
            ..fleet("default")
        };
        for used in [published, stopped] {
            assert!(check_default(&[used, fleet("shop")]).is_ok());
        }
    }

    #[test]
    fn only_an_empty_fleet_gets_a_notice_which_names_those_with_nodes() {
        let fleets = [("default", 0), ("lab", 0), ("shop", 2)].map(|(name, nodes)| api::Fleet {
            name: name.into(),
            nodes,
            ..api::Fleet::default()
        });
        let warning = format_notice(&fleets, "default").expect("a warning");
        assert!(warning.contains("Nodes are in shop:"), "{warning}");
        let note = format_notice(&fleets[..2], "default").expect("a note");
        assert!(
            note.starts_with("note: fleet default has no nodes"),
            "{note}"
        );
        assert_eq!(format_notice(&fleets, "shop"), None);
    }
}
