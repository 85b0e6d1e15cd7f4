//! `api-keys show` and `api-keys export`: the requests of keys by day and by endpoint.

use std::path::PathBuf;

use http_body_util::BodyExt as _;
use jiff::civil::Date;
use krakend_api as api;
use serde::Serialize;

use crate::{
    api_path::{fleet_path, percent_encode, with_query},
    client::{ApiClient, ApiRequest},
    endpoints::parse_days,
    fleet_lookup::with_fleet_hint,
    output::{OutputFormat, write_to},
    tables::{format_labelled, or_dash, plural, table, variant_name, without_control_characters},
};

/// `--output json` has the others.
const MAX_LISTED_ENDPOINTS: usize = 20;

/// A period of UTC days.
#[derive(clap::Args)]
pub struct PeriodArgs {
    /// Count from this UTC day, or for this many days: 2027-01-01 or 7d [default: 30d]
    #[arg(long, value_name = "TIME", value_parser = parse_start)]
    since: Option<PeriodStart>,
    /// Count through this UTC day [default: today]
    #[arg(long, value_name = "DAY")]
    until: Option<Date>,
}

#[derive(Clone, Copy)]
enum PeriodStart {
    Day(Date),
    DayCount(u64),
}

fn parse_start(text: &str) -> Result<PeriodStart, String> {
    if let Ok(day) = text.trim().parse() {
        return Ok(PeriodStart::Day(day));
    }
    let days = parse_days(text).map_err(|_| "usage is counted by day: write 7d or 2027-01-01")?;
    Ok(PeriodStart::DayCount(days))
}

impl PeriodArgs {
    pub fn to_query(&self) -> Vec<(&'static str, Option<String>)> {
        let mut query = vec![("to", self.until.map(|day| day.to_string()))];
        match self.since {
            Some(PeriodStart::Day(day)) => query.push(("from", Some(day.to_string()))),
            Some(PeriodStart::DayCount(days)) => query.push(("days", Some(days.to_string()))),
            None => {}
        }
        query
    }
}

#[derive(clap::Args)]
pub struct ShowArgs {
    /// Name of the key
    pub name: String,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
    #[command(flatten)]
    period: PeriodArgs,
}

#[derive(Serialize)]
struct KeyDetails {
    #[serde(flatten)]
    key: api::ApiKey,
    usage: Option<api::ApiKeyUsage>,
}

impl ShowArgs {
    pub async fn run(&self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let path = fleet_path(
            &self.fleet,
            &format!("/api-keys/{}", percent_encode(&self.name)),
        );
        let key = match client.get(&path).await {
            Ok(key) => key,
            Err(error) => return Err(with_fleet_hint(client, error, &self.fleet).await),
        };
        let usage = client
            .get(&with_query(
                &format!("{path}/usage"),
                &self.period.to_query(),
            ))
            .await;
        let (usage, outcome) = match usage {
            Ok(usage) => (Some(usage), Ok(())),
            Err(error) => (None, Err(error)),
        };
        output.print(&KeyDetails { key, usage }, |details| {
            format_details(details, &self.fleet)
        })?;
        outcome
    }
}

fn format_details(details: &KeyDetails, fleet: &str) -> String {
    let key = &details.key;
    let facts = [
        (
            "Key",
            format!("{} in fleet {fleet}, id {}", key.name, key.id),
        ),
        ("Status", variant_name(key.status)),
        (
            "Roles",
            or_dash(Some(key.roles.join(", ")).filter(|roles| !roles.is_empty())),
        ),
        ("Ends with", or_dash(key.suffix.as_ref())),
        (
            "Created",
            format!("{} by {}", key.created_at, key.created_by),
        ),
        ("Expires", or_dash(key.expires_at.as_ref())),
        ("Last use", or_dash(key.last_used_at.as_ref())),
    ];
    let mut sections = vec![format_labelled(facts)];
    if let Some(usage) = &details.usage {
        sections.push(format_days(usage));
        sections.extend(format_endpoints(usage));
        sections.extend(usage.approximations());
    }
    without_control_characters(&sections.join("\n\n"))
}

fn count_cells(label: String, counts: api::UsageCounts) -> Vec<String> {
    let numbers = [counts.requests, counts.errors, counts.rejections];
    [label]
        .into_iter()
        .chain(numbers.map(|count| count.to_string()))
        .collect()
}

fn format_days(usage: &api::ApiKeyUsage) -> String {
    if usage.totals.requests == 0 {
        return format!("No requests since {}.", usage.since);
    }
    let mut table = table(&["day", "requests", "errors", "rejections"]);
    for day in usage.days.iter().filter(|day| day.counts.requests > 0) {
        table.add_row(count_cells(day.day.clone(), day.counts));
    }
    table.add_row(count_cells("total".into(), usage.totals));
    format!("Since {}:\n{table}", usage.since)
}

fn format_endpoints(usage: &api::ApiKeyUsage) -> Option<String> {
    if usage.endpoints.is_empty() && usage.unlisted_requests == 0 {
        return None;
    }
    let mut table = table(&["endpoint", "requests", "errors", "rejections", "last day"]);
    for endpoint in usage.endpoints.iter().take(MAX_LISTED_ENDPOINTS) {
        let mut cells = count_cells(
            format!("{} {}", endpoint.method, endpoint.endpoint),
            endpoint.counts,
        );
        cells.push(endpoint.last_day.clone());
        table.add_row(cells);
    }
    let count = plural(usage.endpoints.len() as u64, "endpoint");
    let mut lines = vec![format!(
        "Called {count} since {}:\n{table}",
        usage.endpoints_since
    )];
    if usage.endpoints.len() > MAX_LISTED_ENDPOINTS {
        lines.push("`--output json` lists more.".into());
    }
    Some(lines.join("\n"))
}

#[derive(clap::Args)]
pub struct ExportArgs {
    /// Export only the key with this name
    pub name: Option<String>,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
    #[command(flatten)]
    period: PeriodArgs,
    /// Write a row for each day and key, or also for each endpoint
    #[arg(long, default_value = "key", value_parser = ["key", "endpoint"])]
    by: String,
    /// Write to this file [default: standard output]
    #[arg(long)]
    file: Option<PathBuf>,
}

impl ExportArgs {
    pub async fn run(&self, client: &ApiClient) -> anyhow::Result<()> {
        let mut query = self.period.to_query();
        query.extend([("name", self.name.clone()), ("by", Some(self.by.clone()))]);
        let request = ApiRequest {
            path: with_query(&fleet_path(&self.fleet, "/api-key-usage"), &query),
            ..ApiRequest::default()
        };
        let response = match client.open_stream(&request).await {
            Ok(response) => response,
            Err(error) => return Err(with_fleet_hint(client, error, &self.fleet).await),
        };
        if let Some(since) = response.headers().get(api::USAGE_SINCE_HEADER) {
            krakend_log::print_stderr!("the rows begin at {}", since.to_str()?);
        }
        if let Some(restored_at) = response.headers().get(api::USAGE_RESTORE_HEADER) {
            krakend_log::print_stderr!("{}", api::describe_usage_gap(restored_at.to_str()?));
        }
        // Nothing is written unless the whole export has arrived, because it may become an invoice.
        let rows = response.into_body().collect().await?.to_bytes();
        write_to(self.file.as_deref(), &rows)
    }
}
