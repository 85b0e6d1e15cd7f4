//! Warns, before publishing, about the endpoints and protections that a new version removes.

use std::collections::BTreeSet;
use std::io::IsTerminal;

use krakend_api as api;
use krakend_log::print_stderr;

use super::{default_version::newest_version, diff_request::DiffRequest};
use crate::{
    api_path::percent_encode,
    client::ApiClient,
    fleet_lookup,
    output::{ExitCodeError, OutputFormat},
    tables::plural,
};

/// The maximum number of removed endpoints that are listed.
const MAX_LISTED: usize = 20;
const SECONDS_PER_DAY: u32 = 86_400;

/// An endpoint that the new version removes, with its request count of the last day.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RemovedEndpoint {
    name: String,
    requests: u64,
}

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
pub async fn warn_and_confirm(
    client: &ApiClient,
    diff: &api::ConfigurationDiff,
    should_prompt: bool,
) -> anyhow::Result<bool> {
    let removes_endpoints = warn_of_removals(client, &diff.fleet, diff).await;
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

/// Returns whether it listed any endpoint.
async fn warn_of_removals(client: &ApiClient, fleet: &str, diff: &api::ConfigurationDiff) -> bool {
    if diff.endpoints_removed == 0 {
        return false;
    }
    let path = format!(
        "/v1/statistics?fleet={}&range_s={SECONDS_PER_DAY}&top=2000",
        percent_encode(fleet)
    );
    let statistics = client.get::<api::Statistics>(&path).await.ok();
    let removed = find_removed(diff, statistics.as_ref());
    if removed.is_empty() {
        return false;
    }
    print_stderr!("{}", format_warning(fleet, &removed, statistics.is_some()));
    true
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

/// Returns the endpoints that `diff` removes, busiest first.
fn find_removed(
    diff: &api::ConfigurationDiff,
    statistics: Option<&api::Statistics>,
) -> Vec<RemovedEndpoint> {
    let rows = statistics.map_or(&[][..], |it| &it.endpoints);
    let added = diff.changes.iter();
    let added = added.filter(|it| it.kind == api::ChangeKind::Added);
    let added: BTreeSet<_> = added.map(route_key).collect();
    // Renaming a path parameter removes nothing that a client can call.
    let changes = diff
        .changes
        .iter()
        .filter(|it| !added.contains(&route_key(it)));
    let removed = changes.filter_map(|change| {
        let (path, method) = (change.endpoint.as_ref()?, change.method.as_ref()?);
        let row = rows
            .iter()
            .find(|row| (&row.endpoint, &row.method) == (path, method));
        (change.kind == api::ChangeKind::Removed).then(|| RemovedEndpoint {
            name: format!("{method} {path}"),
            requests: row.map_or(0, |row| row.totals.requests),
        })
    });
    let mut removed: Vec<_> = removed.collect();
    removed.sort_by(|a, b| (b.requests, &a.name).cmp(&(a.requests, &b.name)));
    removed
}

/// The method and the path's segments, without the names of parameters.
fn route_key(change: &api::ConfigurationChange) -> (Option<&str>, Vec<&str>) {
    let segments = change.endpoint.iter().flat_map(|it| it.split('/'));
    let normalized = segments.map(|it| if it.starts_with('{') { "{}" } else { it });
    (change.method.as_deref(), normalized.collect())
}

fn format_warning(fleet: &str, removed: &[RemovedEndpoint], has_counts: bool) -> String {
    let count = u32::try_from(removed.len()).unwrap_or(u32::MAX);
    let mut lines = vec![format!(
        "{} of fleet {fleet} will be removed{}",
        plural(count, "endpoint"),
        if has_counts {
            ", with these requests in the last day:"
        } else {
            " (request counts unavailable):"
        }
    )];
    let listed = removed.iter().take(MAX_LISTED);
    lines.extend(listed.map(|it| match (has_counts, it.requests) {
        (false, _) => format!("- {}", it.name),
        (true, 0) => format!("- {}: none", it.name),
        (true, requests) => format!("- {}: {requests}", it.name),
    }));
    let more = removed.len().saturating_sub(MAX_LISTED);
    if more > 0 {
        lines.push(format!("and {more} more: `config diff --file` lists them"));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_endpoints_are_listed_with_their_request_counts_busiest_first() {
        let change = |kind, path: &str| api::ConfigurationChange {
            kind,
            subject: format!("endpoint GET {path}"),
            method: Some("GET".into()),
            endpoint: Some(path.into()),
            details: Vec::new(),
            protection: None,
            callers: None,
        };
        let diff = api::ConfigurationDiff {
            fleet: "default".into(),
            from: 1,
            to: 0,
            endpoints_added: 0,
            endpoints_changed: 1,
            endpoints_removed: 2,
            changes: vec![
                change(api::ChangeKind::Removed, "/old"),
                change(api::ChangeKind::Changed, "/kept"),
                change(api::ChangeKind::Removed, "/users/{id}"),
                change(api::ChangeKind::Added, "/users/{user}"),
                change(api::ChangeKind::Removed, "/orders"),
            ],
            unified: String::new(),
            files: Vec::new(),
            declarable: Vec::new(),
            consequences: Vec::new(),
            lost_protections: Vec::new(),
            changed_protections: Vec::new(),
            to_fleet: None,
            warnings: Vec::new(),
            certificate_warnings: Vec::new(),
        };
        let rows = ["/kept", "/orders"].map(|path| api::EndpointTotals {
            endpoint: path.into(),
            method: "GET".into(),
            totals: api::Totals {
                requests: 1_234,
                ..api::Totals::default()
            },
            latency: api::Latency::default(),
        });
        let statistics = api::Statistics {
            endpoints: rows.into(),
            ..api::Statistics::default()
        };
        let found = find_removed(&diff, Some(&statistics));
        assert_eq!(
            format_warning("default", &found, true),
            "2 endpoints of fleet default will be removed, with these requests in the last day:\n- GET /orders: 1234\n- GET /old: none"
        );
        let unknown = format_warning("default", &find_removed(&diff, None), false);
        assert!(unknown.ends_with("unavailable):\n- GET /old\n- GET /orders"));
    }
}
