//! What a publication takes away, said before it is done.

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};

use http::Method;
use krakend_api as api;
use krakend_log::print_stderr;

use super::newest;
use crate::{
    client::{ApiClient, Ask},
    commands::encode,
    members,
    output::{Ended, Output},
    tables::plural,
};

/// Endpoints that are named.
const MAX_TOLD: usize = 20;
const DAY_S: u32 = 86_400;

/// An endpoint that goes, and its requests of the last day.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Lost {
    name: String,
    requests: u64,
}

/// The digest of the newest version; of version 0 where there is none.
pub async fn newest_digest(client: &ApiClient, fleet: &str) -> anyhow::Result<String> {
    let newest = newest(client, fleet).await?;
    Ok(newest.map_or_else(|| "0".into(), |newest| newest.digest))
}

/// Whether somebody is there who can answer; programs are never asked.
pub fn may_ask(output: Output) -> bool {
    output == Output::Table && std::io::stdin().is_terminal() && std::io::stdout().is_terminal()
}

/// Names the endpoints that the fleet serves and the document has not. Where it `asks`, somebody has to agree; true if one did.
pub async fn tell(
    client: &ApiClient,
    (body, fleet): (&[u8], &str),
    asks: bool,
) -> anyhow::Result<bool> {
    // What is wrong with the document says the publication itself.
    let Ok(diff) = difference(client, body, fleet).await else {
        return Ok(false);
    };
    if diff.endpoints_removed == 0 {
        return Ok(false);
    }
    let path = format!(
        "/v1/statistics?fleet={}&range_s={DAY_S}&top=2000",
        encode(fleet)
    );
    let counted = client.get::<api::Statistics>(&path).await.ok();
    let lost = lost(&diff, counted.as_ref());
    if lost.is_empty() {
        return Ok(false);
    }
    print_stderr!("{}", text(fleet, &lost, counted.is_some()));
    match !asks || agrees()? {
        true => Ok(asks),
        false => Err(Ended::with(1, "nothing was published")),
    }
}

pub(super) async fn difference(
    client: &ApiClient,
    body: &[u8],
    fleet: &str,
) -> anyhow::Result<api::ConfigurationDiff> {
    // The newest version may have been rolled back, or be on a canary alone.
    let served = members::fleet(client, fleet).await.ok();
    let served = served.and_then(|it| it.completed_version);
    let from = served.map_or(String::new(), |it| format!("?from={it}"));
    let ask = Ask {
        method: Method::POST,
        path: format!("/v1/fleets/{}/diff{from}", encode(fleet)),
        headers: vec![("content-type", "application/json".into())],
        body: body.to_vec(),
        ..Ask::default()
    };
    Ok(serde_json::from_slice(&client.ask(ask).await?)?)
}

/// The most used first.
fn lost(diff: &api::ConfigurationDiff, counted: Option<&api::Statistics>) -> Vec<Lost> {
    let rows = counted.map_or(&[][..], |it| &it.endpoints);
    let added = diff.changes.iter();
    let added = added.filter(|it| it.kind == api::ChangeKind::Added);
    let added: BTreeSet<_> = added.map(route).collect();
    // Renaming a parameter removes nothing that a client can call.
    let changes = diff.changes.iter().filter(|it| !added.contains(&route(it)));
    let gone = changes.filter_map(|change| {
        let (path, method) = (change.endpoint.as_ref()?, change.method.as_ref()?);
        let row = rows
            .iter()
            .find(|row| (&row.endpoint, &row.method) == (path, method));
        (change.kind == api::ChangeKind::Removed).then(|| Lost {
            name: format!("{method} {path}"),
            requests: row.map_or(0, |row| row.totals.requests),
        })
    });
    let mut gone: Vec<_> = gone.collect();
    gone.sort_by(|a, b| (b.requests, &a.name).cmp(&(a.requests, &b.name)));
    gone
}

/// The method and the path's segments, without the names of parameters.
fn route(change: &api::ConfigurationChange) -> (Option<&str>, Vec<&str>) {
    let segments = change.endpoint.iter().flat_map(|it| it.split('/'));
    let unnamed = segments.map(|it| if it.starts_with('{') { "{}" } else { it });
    (change.method.as_deref(), unnamed.collect())
}

fn text(fleet: &str, lost: &[Lost], is_counted: bool) -> String {
    let count = u32::try_from(lost.len()).unwrap_or(u32::MAX);
    let mut lines = vec![format!(
        "{} of fleet {fleet} will be removed{}",
        plural(count, "endpoint"),
        match is_counted {
            true => ", with these requests in the last day:",
            false => " (request counts unavailable):",
        }
    )];
    let told = lost.iter().take(MAX_TOLD);
    lines.extend(told.map(|it| match (is_counted, it.requests) {
        (false, _) => format!("- {}", it.name),
        (true, 0) => format!("- {}: none", it.name),
        (true, requests) => format!("- {}: {requests}", it.name),
    }));
    let more = lost.len().saturating_sub(MAX_TOLD);
    if more > 0 {
        lines.push(format!("and {more} more: `config diff --file` lists them"));
    }
    lines.join("\n")
}

fn agrees() -> anyhow::Result<bool> {
    let mut terminal = std::io::stderr();
    write!(terminal, "Publish anyway? [y/N] ")?;
    terminal.flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    let answer = answer.trim().to_lowercase();
    Ok(answer == "y" || answer == "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_goes_is_named_with_its_requests_the_most_used_first() {
        let change = |kind, path: &str| api::ConfigurationChange {
            kind,
            subject: format!("endpoint GET {path}"),
            method: Some("GET".into()),
            endpoint: Some(path.into()),
            details: Vec::new(),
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
        let counted = api::Statistics {
            endpoints: rows.into(),
            ..api::Statistics::default()
        };
        let found = lost(&diff, Some(&counted));
        assert_eq!(
            text("default", &found, true),
            "2 endpoints of fleet default will be removed, with these requests in the last day:\n- GET /orders: 1234\n- GET /old: none"
        );
        let unknown = text("default", &lost(&diff, None), false);
        assert!(unknown.ends_with("unavailable):\n- GET /old\n- GET /orders"));
    }
}
