//! Formats all that is known of one endpoint.

use krakend_api as api;

use super::format_last_request;
use crate::tables::{
    format_labelled, or_dash, plural, table, variant_name, without_control_characters,
};

/// `--output json` has the others.
const MAX_LISTED_CALLERS: usize = 20;
const COMMIT_CHARS: usize = 8;

pub fn format_details(details: &api::EndpointDetails) -> String {
    let mut sections = vec![format_facts(details)];
    sections.extend(details.callers.as_ref().and_then(format_callers));
    sections.extend(format_incidents(&details.incidents));
    sections.push(format_changes(details));
    without_control_characters(&sections.join("\n\n"))
}

fn format_facts(details: &api::EndpointDetails) -> String {
    let endpoint = &details.summary;
    let owner = endpoint.team.as_ref().map(|team| format!("team {team}"));
    let mut rows = vec![
        (
            "Endpoint",
            format!("{} in fleet {}", endpoint.route(), details.fleet),
        ),
        ("Owner", owner.unwrap_or_else(|| "the platform".into())),
    ];
    match &endpoint.protection {
        Some(protection) => rows.push(("Protection", protection.to_string())),
        None => rows.push(("Status", "removed".into())),
    }
    if let Some(successor) = details.describe_successor() {
        rows.push(("Successor", successor));
    }
    for backend in &details.backends {
        let hosts = backend.hosts.join(", ");
        rows.push((
            "Backend",
            format!("{} {} of {hosts}", backend.method, backend.url_pattern),
        ));
    }
    let requests = plural(endpoint.requests, "request");
    rows.push((
        "Last day",
        format!("{requests}, {} with 5xx", endpoint.errors),
    ));
    let mut last_request = format_last_request(endpoint);
    if endpoint.is_counted && endpoint.last_request_at.is_none() {
        last_request += &format!(" since {}", details.requests_known_since);
    }
    rows.push(("Last call", last_request));
    for objective in &details.objectives {
        let target = objective.definition.target;
        let budget = objective.budget.errors.summary();
        rows.push((
            "Objective",
            format!("{}: {target} %, budget {budget}", objective.name),
        ));
    }
    format_labelled(rows)
}

fn format_callers(callers: &api::EndpointCallers) -> Option<String> {
    if callers.keys.is_empty() && callers.approximations().is_empty() {
        return Some(format!("No API key has called it since {}.", callers.since));
    }
    let mut lines = vec![format!(
        "Called by {} since {}:",
        plural(callers.key_count, "API key"),
        callers.since
    )];
    let mut table = table(&["key", "requests", "errors", "rejections", "last day"]);
    for key in callers.keys.iter().take(MAX_LISTED_CALLERS) {
        table.add_row([
            key.name.clone(),
            key.counts.requests.to_string(),
            key.counts.errors.to_string(),
            key.counts.rejections.to_string(),
            key.last_day.clone(),
        ]);
    }
    if !callers.keys.is_empty() {
        lines.push(table.to_string());
    }
    if callers.keys.len() > MAX_LISTED_CALLERS {
        lines.push("`--output json` lists more.".into());
    }
    lines.extend(callers.approximations());
    Some(lines.join("\n"))
}

fn format_incidents(incidents: &[api::Incident]) -> Option<String> {
    if incidents.is_empty() {
        return None;
    }
    let mut table = table(&["incident", "status", "started", "title"]);
    for incident in incidents {
        table.add_row([
            or_dash(incident.id),
            variant_name(incident.status),
            incident.started_at.clone(),
            incident.title.clone(),
        ]);
    }
    Some(table.to_string())
}

fn format_changes(details: &api::EndpointDetails) -> String {
    let mut table = table(&["version", "time", "what", "author", "commit", "message"]);
    for change in &details.changes {
        let commit = change.commit.as_ref();
        table.add_row([
            format!("v{}", change.version),
            change.time.clone(),
            change.kind.name().into(),
            change
                .author
                .clone()
                .unwrap_or_else(|| "(the fleet went back)".into()),
            or_dash(commit.map(|commit| String::from_iter(commit.chars().take(COMMIT_CHARS)))),
            change.message.replace('\n', " "),
        ]);
    }
    let mut lines = Vec::new();
    if !details.changes.is_empty() {
        lines.push(table.to_string());
    }
    match details.changes_unknown_through {
        Some(version) => lines.push(format!("Changes up to v{version} are unknown.")),
        None if lines.is_empty() => lines.push("No change is recorded yet.".into()),
        None => {}
    }
    lines.join("\n")
}
