//! The rows and sentences of the catalogue: endpoints, their callers and their changes.

use krakend_api::{
    ApiKeyUsage, Endpoint, EndpointCallers, EndpointDetails, EndpointList, UsageCounts,
};

use super::clock::{self, TimeZone};
use super::link_table::{Column, LinkRow, TextCell};
use super::{format, incident, route};

/// The filter "Unused" asks for this many days without a request.
pub const UNUSED_DAYS: u16 = 30;
const DAY_MS: i64 = 86_400_000;
const COMMIT_CHARS: usize = 8;

pub const ENDPOINT_COLUMNS: [Column; 7] = [
    Column::new("Endpoint", "").sorted_as("path"),
    Column::new("Team", "").sorted_as("team"),
    Column::new("Access", ""),
    Column::new("Requests, 24 h", "number").sorted_as("requests"),
    Column::new("5xx", "number hide-phone").sorted_as("errors"),
    Column::new("Last request", "number hide-phone").sorted_as("last_request"),
    Column::new("Changed", "number hide-phone").sorted_as("last_change"),
];
pub const CHANGE_COLUMNS: [Column; 5] = [
    Column::new("Version", "fit"),
    Column::new("Time", "hide-phone"),
    Column::new("Author", ""),
    Column::new("Commit", "hide-phone"),
    Column::new("Message", "rest"),
];
pub const INCIDENT_COLUMNS: [Column; 3] = [
    Column::new("Incident", ""),
    Column::new("Status", ""),
    Column::new("Began", "number"),
];

/// The columns of a table of usage by key, by endpoint or by day.
#[must_use]
pub fn usage_columns(name: &'static str, has_last_day: bool) -> Vec<Column> {
    let mut columns = vec![
        Column::new(name, ""),
        Column::new("Requests", "number"),
        Column::new("Errors", "number"),
        Column::new("Rejections", "number"),
    ];
    if has_last_day {
        columns.push(Column::new("Last day", "number hide-phone"));
    }
    columns
}

/// The time of the manager and the zone of the reader.
#[derive(Clone, Copy)]
pub struct TimeContext {
    pub now_ms: i64,
    pub zone: TimeZone,
}

impl TimeContext {
    #[must_use]
    pub fn date(self, time: &str) -> String {
        let parsed = clock::parse(time);
        parsed.map_or_else(String::new, |at_ms| {
            self.zone.format_datetime(at_ms, self.now_ms)
        })
    }

    /// Requests are known by the minute at best.
    fn age(self, time: &str) -> String {
        match clock::parse(time).map(|at_ms| self.now_ms - at_ms) {
            Some(age_ms @ 120_000..) => format!("{} ago", format::duration_short(age_ms)),
            _ => "just now".to_owned(),
        }
    }
}

#[must_use]
pub fn endpoint_url(method: &str, path: &str) -> String {
    // The catch-all endpoint is counted under each request's own method.
    let method = if method == "*" { "" } else { method };
    route::build_url(
        "/endpoints/details",
        &[("method", method), ("endpoint", path)],
    )
}

#[must_use]
pub fn key_url(name: &str) -> String {
    format!("/access/keys/{}", route::encode_segment(name))
}

/// A short name for each check, such as `JWT`.
#[must_use]
pub fn access_cell(endpoint: &Endpoint) -> TextCell {
    let Some(protection) = &endpoint.protection else {
        return TextCell::styled("removed", "tag bad");
    };
    if endpoint.is_open() {
        return TextCell::styled("open", "tag warn");
    }
    let names = protection.access.iter().map(|check| match check.as_str() {
        "auth/validator" => "JWT",
        "auth/api-keys" => "API key",
        "auth/basic" => "password",
        other => other.trim_start_matches("krakend-node/"),
    });
    TextCell::plain(Vec::from_iter(names).join(", "))
}

#[must_use]
pub fn last_request_cell(endpoint: &Endpoint, time: TimeContext) -> TextCell {
    match &endpoint.last_request_at {
        Some(at) => TextCell::plain(time.age(at)),
        None if endpoint.is_counted => TextCell::styled("none", "none"),
        None => TextCell::styled("not counted", "none"),
    }
}

#[must_use]
pub fn owner_name(endpoint: &Endpoint) -> &str {
    endpoint.team.as_deref().unwrap_or("platform")
}

#[must_use]
pub fn endpoint_row(endpoint: &Endpoint, time: TimeContext) -> LinkRow {
    let changed = endpoint
        .last_change
        .as_ref()
        .map(|change| time.age(&change.time));
    LinkRow {
        url: endpoint_url(&endpoint.method, &endpoint.endpoint),
        method: endpoint.method.clone(),
        name: endpoint.endpoint.clone(),
        cells: vec![
            TextCell::plain(owner_name(endpoint)),
            access_cell(endpoint),
            TextCell::count(endpoint.requests),
            TextCell::count(endpoint.errors),
            last_request_cell(endpoint, time),
            TextCell::plain(changed.unwrap_or_default()),
        ],
    }
}

/// Says how far back the list knows, and warns if that is less than "Unused" suggests.
#[must_use]
pub fn describe_history(list: &EndpointList, shows_unused: bool, time: TimeContext) -> TextCell {
    let since = time.date(&list.requests_known_since);
    let known_ms = time.now_ms - clock::parse(&list.requests_known_since).unwrap_or(time.now_ms);
    if shows_unused && known_ms < i64::from(UNUSED_DAYS) * DAY_MS {
        let text = format!(
            "Requests are known only since {since}, which is less than {UNUSED_DAYS} days."
        );
        return TextCell::styled(text, "tag warn");
    }
    TextCell::plain(format!("Requests are known since {since}."))
}

fn usage_cells(counts: UsageCounts, last_day: Option<&String>) -> Vec<TextCell> {
    let mut cells =
        Vec::from([counts.requests, counts.errors, counts.rejections].map(TextCell::count));
    cells.extend(last_day.map(TextCell::plain));
    cells
}

#[must_use]
pub fn caller_rows(callers: &EndpointCallers) -> Vec<LinkRow> {
    let rows = callers.keys.iter().map(|key| LinkRow {
        url: key_url(&key.name),
        method: String::new(),
        name: key.name.clone(),
        cells: usage_cells(key.counts, Some(&key.last_day)),
    });
    rows.collect()
}

#[must_use]
pub fn used_endpoint_rows(usage: &ApiKeyUsage) -> Vec<LinkRow> {
    let rows = usage.endpoints.iter().map(|used| LinkRow {
        url: endpoint_url(&used.method, &used.endpoint),
        method: used.method.clone(),
        name: used.endpoint.clone(),
        cells: usage_cells(used.counts, Some(&used.last_day)),
    });
    rows.collect()
}

/// Newest first.
#[must_use]
pub fn day_rows(usage: &ApiKeyUsage) -> Vec<LinkRow> {
    let rows = usage.days.iter().rev().map(|day| LinkRow {
        name: day.day.clone(),
        cells: usage_cells(day.counts, None),
        ..LinkRow::default()
    });
    rows.collect()
}

#[must_use]
pub fn change_rows(details: &EndpointDetails, time: TimeContext) -> Vec<LinkRow> {
    let rows = details.changes.iter().map(|change| {
        let commit = change.commit.as_deref().unwrap_or_default();
        let (name, author) = match &change.author {
            Some(author) => (
                format!("v{} {} it", change.version, change.kind.name()),
                author.as_str(),
            ),
            None => (
                format!("Back to v{} {} it", change.version, change.kind.name()),
                "the fleet",
            ),
        };
        LinkRow {
            url: format!("/configuration/{}", change.version),
            method: String::new(),
            name,
            cells: vec![
                TextCell::plain(time.date(&change.time)),
                TextCell::plain(author),
                TextCell::styled(String::from_iter(commit.chars().take(COMMIT_CHARS)), "mono"),
                TextCell::plain(&change.message),
            ],
        }
    });
    rows.collect()
}

#[must_use]
pub fn incident_rows(details: &EndpointDetails, time: TimeContext) -> Vec<LinkRow> {
    let rows = details.incidents.iter().map(|found| LinkRow {
        url: incident::page_url(found),
        method: String::new(),
        name: found.title.clone(),
        cells: vec![
            TextCell::styled(
                incident::status_label(found),
                if found.ended_at.is_some() {
                    "tag"
                } else {
                    "tag bad"
                },
            ),
            TextCell::plain(time.date(&found.started_at)),
        ],
    });
    rows.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_unused_endpoints_warns_while_it_knows_less_than_its_period() {
        let list = EndpointList {
            requests_known_since: clock::rfc3339(0),
            ..EndpointList::default()
        };
        for (days, shows_unused, warns) in [(29, true, true), (30, true, false), (29, false, false)]
        {
            let time = TimeContext {
                now_ms: days * DAY_MS,
                zone: TimeZone::Utc,
            };
            assert_eq!(
                describe_history(&list, shows_unused, time).class == "tag warn",
                warns,
                "{days}"
            );
        }
    }

    #[test]
    fn an_endpoint_has_an_address_that_survives_any_path() {
        let url = endpoint_url("GET", "/a/{id}/b&c=+#");
        let location = route::PageLocation::parse(&url);
        assert_eq!(location.page, route::PageRoute::Endpoint);
        assert_eq!(location.get("endpoint"), Some("/a/{id}/b&c=+#"));
        let location = route::PageLocation::parse(&key_url("ada+test@example.org"));
        assert_eq!(
            location.page,
            route::PageRoute::ApiKey("ada+test@example.org".into())
        );
    }
}
