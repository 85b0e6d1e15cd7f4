//! Formats API responses and common values as human-readable tables and text.

use krakend_api::{self as api, RolloutPhase as Phase};
use krakend_format as format;

use super::table::TextTable;

pub fn table(header: &[&str]) -> TextTable {
    TextTable::new(header)
}

/// Formats a count with its noun, such as `1 node`, `2 nodes` or `2 entries`.
pub fn plural(count: impl Into<u64>, noun: &str) -> String {
    match (count.into(), noun.strip_suffix('y')) {
        (1, _) => format!("1 {noun}"),
        (n, Some(stem)) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{n} {stem}ies"),
        (n, _) => format!("{n} {noun}s"),
    }
}

/// Formats a duration in the syntax that flags accept, such as `1h30m`.
pub fn format_duration(seconds: u64) -> String {
    let parts = [
        (seconds / 3_600, 'h'),
        (seconds / 60 % 60, 'm'),
        (seconds % 60, 's'),
    ];
    let parts = parts.into_iter().filter(|(count, _)| *count > 0);
    match seconds {
        0 => "0s".into(),
        _ => parts
            .map(|(count, unit)| format!("{count}{unit}"))
            .collect(),
    }
}

/// Formats (label, text) rows, one per line, with the labels in an aligned column.
pub fn format_labelled<'a>(rows: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let lines = rows
        .into_iter()
        .map(|(name, text)| format!("{name:<11} {text}"));
    lines.collect::<Vec<_>>().join("\n")
}

/// Other users choose names and messages, and must not be able to redraw the reader's terminal.
pub fn without_control_characters(text: &str) -> String {
    let is_unsafe = |character: char| character.is_control() && !matches!(character, '\n' | '\t');
    text.replace(is_unsafe, "\u{fffd}")
}

/// Formats one line for each kind of finding. Without a summary, each occurrence gets a line.
pub fn findings(findings: &[api::Finding], summary: &[api::FindingSummary]) -> Vec<String> {
    if summary.is_empty() {
        return findings.iter().map(finding).collect();
    }
    let line = |kind: &api::FindingSummary| {
        let more = match kind.count {
            0 | 1 => String::new(),
            2 => " (and in 1 more place)".into(),
            count => format!(" (and in {} more places)", count - 1),
        };
        format!("{}{more}", finding(&kind.first))
    };
    summary.iter().map(line).collect()
}

fn finding(finding: &api::Finding) -> String {
    // A warning about the change as a whole has no position.
    if finding.severity == "warning" && finding.pointer.is_empty() && finding.line == 1 {
        return format!("warning: {}", finding.message);
    }
    format!(
        "{} line {}, column {}: {}",
        finding.severity, finding.line, finding.column, finding.message
    )
}

pub fn variant_name<T: serde::Serialize>(value: T) -> String {
    let value = serde_json::to_value(value).unwrap_or_default();
    value.as_str().unwrap_or_default().into()
}

pub fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

/// Formats a measurement that may be missing.
pub fn or_no_data(value: Option<f64>, format_value: fn(f64) -> String) -> String {
    value.map_or_else(|| format::NO_DATA.into(), format_value)
}

pub fn managers(list: &api::ManagerList) -> String {
    let mut table = table(&[
        "name",
        "role",
        "program",
        "behind",
        "lag ms",
        "fsync p99 ms",
        "heard ms ago",
        "managers",
        "nodes",
        "http",
        "id",
    ]);
    for manager in &list.managers {
        table.add_row([
            manager.name.clone(),
            variant_name(manager.role),
            or_dash(Some(&manager.version).filter(|version| !version.is_empty())),
            or_dash(manager.behind),
            or_dash(manager.lag_ms),
            or_dash(manager.fsync_p99_ms),
            or_dash(manager.heard_ms),
            manager.raft_address.clone(),
            manager.node_address.clone(),
            manager.http_address.clone(),
            manager.id.clone(),
        ]);
    }
    table.to_string()
}

/// Returns the suffix that marks a version as refused, rolled back or serving. The serving version is not marked if it is first
/// in the list.
fn version_suffix(list: &api::VersionList, version: &api::VersionSummary) -> &'static str {
    let is_first = list
        .versions
        .first()
        .is_some_and(|it| it.number == version.number);
    match version.status {
        Some(api::VersionStatus::Refused) => " (refused)",
        Some(api::VersionStatus::RolledBack) => " (rolled back)",
        _ if list.serving_version == Some(version.number) && !is_first => " (serving)",
        _ => "",
    }
}

pub fn versions(list: &api::VersionList, fleet: &str) -> String {
    if list.versions.is_empty() {
        return format!(
            "no versions in fleet {fleet} yet; publish one with `config publish FILE{}`",
            crate::hint::fleet_flag(fleet)
        );
    }
    let is_staged = list.versions.iter().any(|it| it.rollout_phase.is_some());
    let mut header = vec!["version", "published", "by", "message", "bytes", "digest"];
    if is_staged {
        header.insert(1, "rollout");
    }
    let mut table = table(&header);
    for version in &list.versions {
        let mut row = vec![
            format!("v{}{}", version.number, version_suffix(list, version)),
            version.published_at.clone(),
            version.author.clone(),
            version.message.clone(),
            if version.pruned {
                format!("{} (dropped)", version.size_bytes)
            } else {
                version.size_bytes.to_string()
            },
            version.digest.clone(),
        ];
        if is_staged {
            row.insert(
                1,
                version.rollout_phase.map_or("at once".into(), phase_name),
            );
        }
        table.add_row(row);
    }
    let mut text = table.to_string();
    if let Some(before) = &list.next_cursor {
        text.push_str(&format!("\nolder ones: `config list --before {before}`"));
    }
    text
}

/// `note` continues the first line.
pub fn published(published: &api::Published, note: &str) -> String {
    let (number, digest) = (published.number, &published.digest);
    let mut text = if published.unchanged {
        format!("unchanged: v{number} ({digest}) already has this content")
    } else {
        format!(
            "published v{number} ({digest}) at index {}",
            published.index
        )
    };
    text.push_str(note);
    for warning in findings(&published.warnings, &published.summary) {
        text.push('\n');
        text.push_str(&warning);
    }
    text
}

pub fn license(license: &api::License) -> String {
    let over = match license.over_by {
        0 => String::new(),
        n => format!(": over by {n}; running nodes keep their seats, new ones cannot join"),
    };
    let days_left = license.days_left.map_or(String::new(), |days| match days {
        0.. => format!(" ({days} days left)"),
        _ => format!(" ({} days ago)", days.unsigned_abs()),
    });
    let seats = format!(
        "{} of {} in use{over}",
        license.seats_used, license.max_nodes
    );
    let state = match &license.subscriber {
        Some(_) => variant_name(license.state),
        None => format!("{}: no licence is installed", variant_name(license.state)),
    };
    let expires = license.expires_at.as_ref();
    let subscriber = license.subscriber.as_ref();
    let features = Some(license.features.join(", "));
    let rows = [
        ("State", Some(state)),
        ("Subscriber", license.subscriber.clone()),
        ("Level", Some(license.level.clone())),
        ("Seats", Some(seats)),
        ("Valid from", license.not_before.clone()),
        ("Expires", expires.map(|at| format!("{at}{days_left}"))),
        ("Grace ends", license.grace_ends_at.clone()),
        (
            "Then",
            subscriber.map(|_| plural(license.free_max_nodes, "node")),
        ),
        ("Features", features.filter(|it| !it.is_empty())),
        ("For group", license.group.clone()),
    ];
    let present = rows
        .into_iter()
        .filter_map(|(name, text)| Some(format!("{name:<12}{}", text?)));
    let mut lines: Vec<_> = present.collect();
    for check in &license.checks {
        let result = check.problem.as_deref().unwrap_or("verifies it");
        lines.push(format!("{:<12}{result} ({})", check.manager, check.at));
    }
    lines.join("\n")
}

pub fn events(list: &api::EventList) -> String {
    let mut table = table(&["time", "index", "fleet", "what"]);
    for event in list.events.iter().rev() {
        table.add_row([
            event.time.clone(),
            event.index.to_string(),
            or_dash(event.fleet.as_ref()),
            event.message.clone(),
        ]);
    }
    table.to_string()
}

/// Formats the overall request count, error rate, bytes and latency on one line.
pub fn format_totals(statistics: &api::Statistics) -> String {
    let (totals, latency) = (&statistics.totals, &statistics.latency);
    if totals.requests == 0 {
        return format!("no requests in this period in fleet {}", statistics.fleet);
    }
    let share = format::percent(totals.status_5xx as f64 / totals.requests as f64);
    let incomplete = match totals.incomplete {
        0 => String::new(),
        count => format!(", {count} incomplete"),
    };
    format!(
        "{} requests, {share} % failed (5xx){incomplete}, {} sent; p50 {}, p90 {}, p99 {}, p99.9 {}",
        totals.requests,
        format::bytes(totals.bytes_sent),
        format::latency_text(latency.p50_ms),
        format::latency_text(latency.p90_ms),
        format::latency_text(latency.p99_ms),
        format::latency_text(latency.p999_ms),
    )
}

pub fn statistics(statistics: &api::Statistics) -> String {
    let mut endpoints = table(&[
        "endpoint",
        "method",
        "requests",
        "4xx",
        "5xx",
        "p50 ms",
        "p99 ms",
        "sent",
        "incomplete",
    ]);
    for row in &statistics.endpoints {
        endpoints.add_row([
            row.endpoint.clone(),
            row.method.clone(),
            row.totals.requests.to_string(),
            row.totals.status_4xx.to_string(),
            row.totals.status_5xx.to_string(),
            or_no_data(row.latency.p50_ms, format::latency_ms),
            or_no_data(row.latency.p99_ms, format::latency_ms),
            format::bytes(row.totals.bytes_sent),
            row.totals.incomplete.to_string(),
        ]);
    }
    let mut backends = table(&["backend", "calls", "errors", "timed out", "p99 ms"]);
    for row in &statistics.backends {
        backends.add_row([
            backend_name(&row.host, &row.url_pattern),
            row.calls.to_string(),
            row.errors.to_string(),
            format_timeouts(row.timeouts),
            or_no_data(row.latency.p99_ms, format::latency_ms),
        ]);
    }
    let over_time = match statistics.backend_points.as_slice() {
        [] => String::new(),
        points => format!("\n\n{}", time_series_table(points)),
    };
    let totals = format_totals(statistics);
    if statistics.endpoints.is_empty() && statistics.backends.is_empty() {
        return totals;
    }
    format!("{totals}\n\n{endpoints}\n\n{backends}{over_time}")
}

/// Joins a backend's host and URL pattern. The row that sums the remaining backends has `(other)` as both, which is shown once.
fn backend_name(host: &str, url_pattern: &str) -> String {
    if host == url_pattern {
        host.to_owned()
    } else {
        format!("{host}{url_pattern}")
    }
}

fn time_series_table(points: &[api::BackendPoint]) -> TextTable {
    let mut table = table(&["from", "calls", "errors", "timed out", "p50 ms", "p99 ms"]);
    for point in points {
        table.add_row([
            point.start.clone(),
            point.calls.to_string(),
            point.errors.to_string(),
            format_timeouts(point.timeouts),
            or_no_data(point.latency.p50_ms, format::latency_ms),
            or_no_data(point.latency.p99_ms, format::latency_ms),
        ]);
    }
    table
}

fn format_timeouts(timeouts: Option<u64>) -> String {
    timeouts.map_or_else(|| "no data".into(), |count| count.to_string())
}

/// Formats a rollout phase, such as `rolled back`.
pub fn phase_name(phase: Phase) -> String {
    variant_name(phase).replace('_', " ")
}

/// Formats a freeze as `by maria since TIME: REASON`.
pub fn format_freeze(freeze: &api::Freeze) -> String {
    let colon = if freeze.reason.is_empty() { "" } else { ": " };
    let api::Freeze { by, reason, since } = freeze;
    format!("by {by} since {since}{colon}{reason}")
}

#[cfg(test)]
mod tests {
    use super::backend_name;

    #[test]
    fn the_rest_of_the_backends_is_named_once() {
        assert_eq!(backend_name("(other)", "(other)"), "(other)");
        assert_eq!(backend_name("http://b", "/x"), "http://b/x");
    }
}
