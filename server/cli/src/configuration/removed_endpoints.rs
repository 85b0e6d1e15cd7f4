//! Warns, before publishing, about the endpoints and protections that a new version removes.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::IsTerminal;

use krakend_api as api;
use krakend_log::print_stderr;

use super::{default_version::newest_version, diff_request::DiffRequest};
use crate::{
    client::ApiClient,
    fleet_lookup,
    output::{ExitCodeError, OutputFormat},
    tables::plural,
};

/// The maximum number of removed endpoints that are listed.
const MAX_LISTED: usize = 20;

/// Returns the digest of the newest version, or "0" if the fleet has no version.
pub async fn newest_digest(client: &ApiClient, fleet: &str) -> anyhow::Result<String> {
    let newest = newest_version(client, fleet).await?;
    Ok(newest.map_or_else(|| "0".into(), |newest| newest.digest))
}

/// Whether a user is at a terminal and can be prompted. Scripts are never prompted.
pub fn can_prompt(output: OutputFormat) -> bool {
    output == OutputFormat::Table
        && std::io::stdin().is_terminal()
        && std::io::stdout().is_terminal()
}

/// Lists the endpoints that the fleet serves and the document lacks. With `should_prompt`, the user must confirm their removal,
/// and that of any protection. Returns true if the user confirmed the removal of endpoints.
pub fn warn_and_confirm(
    diff: &api::ConfigurationDiff,
    should_prompt: bool,
) -> anyhow::Result<bool> {
    let removed = find_removed(&diff.changes);
    let removes_endpoints = !removed.is_empty();
    if removes_endpoints {
        print_stderr!("{}", format_warning(&diff.fleet, &removed));
    }
    if !should_prompt || (!removes_endpoints && diff.lost_protections.is_empty()) {
        return Ok(false);
    }
    for protection in &diff.lost_protections {
        print_stderr!("it drops {protection}");
    }
    if !crate::prompt::confirm("Publish anyway?")? {
        return Err(ExitCodeError::with_code(1, "nothing was published"));
    }
    Ok(removes_endpoints)
}

pub(super) async fn diff_against_served(
    client: &ApiClient,
    body: &[u8],
    fleet: &str,
) -> anyhow::Result<api::ConfigurationDiff> {
    // Compare with the last completed version: the newest may have been rolled back, or be running only on a canary.
    let served = fleet_lookup::find_fleet(client, fleet).await.ok();
    let served = served.and_then(|it| it.completed_version);
    let request = DiffRequest {
        fleet,
        from: served,
        document: Some(body.to_vec()),
        ..DiffRequest::default()
    };
    request.send(client).await
}

/// Returns the removals of endpoints, busiest first.
fn find_removed(changes: &[api::ConfigurationChange]) -> Vec<&api::ConfigurationChange> {
    let added = changes
        .iter()
        .filter(|change| change.kind == api::ChangeKind::Added);
    let added = BTreeSet::from_iter(added.map(route_key));
    // Renaming a path parameter removes nothing that a client can call.
    let mut removed = Vec::from_iter(changes.iter().filter(|change| {
        change.kind == api::ChangeKind::Removed
            && change.endpoint.is_some()
            && !added.contains(&route_key(change))
    }));
    removed.sort_by_key(|change| Reverse(change.requests));
    removed
}

/// The method and the path's segments, without the names of parameters.
fn route_key(change: &api::ConfigurationChange) -> (Option<&str>, Vec<&str>) {
    let segments = change.endpoint.iter().flat_map(|it| it.split('/'));
    let normalized = segments.map(|it| if it.starts_with('{') { "{}" } else { it });
    (change.method.as_deref(), normalized.collect())
}

fn format_warning(fleet: &str, removed: &[&api::ConfigurationChange]) -> String {
    let mut lines = vec![format!(
        "{} of fleet {fleet} will be removed, with these requests in the last day:",
        plural(removed.len() as u64, "endpoint"),
    )];
    for change in removed.iter().take(MAX_LISTED) {
        let method = change.method.as_deref().unwrap_or_default();
        let path = change.endpoint.as_deref().unwrap_or_default();
        let requests = match change.requests {
            None => "unknown".into(),
            Some(0) => "none".into(),
            Some(requests) => requests.to_string(),
        };
        let callers = change.callers.as_ref();
        lines.push(
            match callers.and_then(|callers| callers.describe(usize::MAX)) {
                Some(callers) => format!("- {method} {path}: {requests} ({callers})"),
                None => format!("- {method} {path}: {requests}"),
            },
        );
    }
    let more = removed.len().saturating_sub(MAX_LISTED);
    if more > 0 {
        lines.push(format!("and {more} more: `config diff --file` lists them"));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn removed_endpoints_are_listed_with_their_use_busiest_first() {
        let change = |kind: &str, path: &str, requests: Option<u64>| -> api::ConfigurationChange {
            let change = json!({
                "kind": kind, "subject": "", "method": "GET", "endpoint": path, "details": [], "requests": requests,
            });
            serde_json::from_value(change).expect("a change")
        };
        let mut changes = [
            change("removed", "/orders", Some(1_234)),
            change("removed", "/${BASE}/a", None),
            change("removed", "/old", Some(0)),
            change("changed", "/kept", None),
            change("removed", "/users/{id}", None),
            change("added", "/users/{user}", None),
        ];
        changes[0].callers = Some(api::EndpointCallers {
            unnamed_requests: 3,
            ..api::EndpointCallers::default()
        });
        assert_eq!(
            Vec::from_iter(format_warning("default", &find_removed(&changes)).lines()),
            [
                "3 endpoints of fleet default will be removed, with these requests in the last day:",
                "- GET /orders: 1234 (called with API keys that are not named)",
                "- GET /old: none",
                "- GET /${BASE}/a: unknown",
            ]
        );
    }
}
