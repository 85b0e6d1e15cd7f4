//! `endpoints`: the catalogue of what a fleet serves.

mod details;

use jiff::{SignedDuration, Timestamp};
use krakend_api as api;
use krakend_settings::parse_duration;

use crate::{
    api_path::{fleet_path, with_query},
    client::ApiClient,
    fleet_lookup::with_fleet_hint,
    hint::fleet_flag,
    output::OutputFormat,
    tables::{or_dash, plural, table},
};

const SECONDS_PER_DAY: u64 = 86_400;

#[derive(clap::Subcommand)]
pub enum EndpointsCommand {
    /// List the endpoints that a fleet serves, with their owner, protection and use
    List(EndpointListArgs),
    /// Show an endpoint's backends, objectives, incidents, callers and changes
    Show {
        /// Its path as configured, after its method if the path has several: GET /orders/{id}
        #[arg(required = true, num_args = 1..=2, value_name = "ENDPOINT")]
        words: Vec<String>,
        /// Fleet to use
        #[arg(long, default_value = "default")]
        fleet: String,
    },
}

#[derive(clap::Args)]
pub struct EndpointListArgs {
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
    /// Only this team's endpoints
    #[arg(long)]
    team: Option<String>,
    /// Only those with these words in their method, path, team or hosts
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only those that anybody may call
    #[arg(long)]
    open: bool,
    /// Only those without a request for this many days [default: 30d]
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "30d", value_parser = parse_days)]
    unused: Option<u64>,
    /// Only those that call this host
    #[arg(long, value_name = "HOST")]
    backend: Option<String>,
    /// Sort by this column
    #[arg(long, default_value = "path", value_parser = ["path", "team", "requests", "errors", "last-request", "last-change"])]
    order: String,
    /// Show at most this many
    #[arg(long, value_name = "NUMBER")]
    limit: Option<usize>,
}

/// Reads a whole number of days, such as `30d` or `30`.
pub fn parse_days(text: &str) -> Result<u64, String> {
    if let Ok(days @ 1..) = text.trim().parse() {
        return Ok(days);
    }
    match parse_duration(text) {
        Ok(seconds @ 1..) if seconds % SECONDS_PER_DAY == 0 => Ok(seconds / SECONDS_PER_DAY),
        _ => Err("expected whole days, such as 30d".into()),
    }
}

impl EndpointsCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match self {
            Self::List(args) => {
                let list = args.fetch(client).await?;
                if let Some(warning) = args.short_history_warning(&list, Timestamp::now()) {
                    krakend_log::print_stderr!("{warning}");
                }
                warn_of_other_versions(list.nodes_on_other_versions);
                output.print(&list, format_list)
            }
            Self::Show { words, fleet } => {
                let query = [("endpoint", Some(words.join(" ")))];
                let path = with_query(&fleet_path(&fleet, "/endpoint"), &query);
                let endpoint: api::EndpointDetails = match client.get(&path).await {
                    Ok(endpoint) => endpoint,
                    Err(error) => return Err(with_fleet_hint(client, error, &fleet).await),
                };
                warn_of_other_versions(endpoint.nodes_on_other_versions);
                output.print(&endpoint, details::format_details)
            }
        }
    }
}

impl EndpointListArgs {
    async fn fetch(&self, client: &ApiClient) -> anyhow::Result<api::EndpointList> {
        let limit = self.limit.unwrap_or(usize::MAX);
        let mut list = self.fetch_page(client, None).await?;
        while list.endpoints.len() < limit
            && let Some(cursor) = list.next_cursor.take()
        {
            let page = self.fetch_page(client, Some(cursor)).await?;
            list.endpoints.extend(page.endpoints);
            list.next_cursor = page.next_cursor;
        }
        list.endpoints.truncate(limit);
        list.next_cursor = None;
        Ok(list)
    }

    async fn fetch_page(
        &self,
        client: &ApiClient,
        cursor: Option<String>,
    ) -> anyhow::Result<api::EndpointList> {
        let query = [
            ("team", self.team.clone()),
            ("search", self.search.clone()),
            ("open", self.open.then(|| "true".into())),
            ("unused_days", self.unused.map(|days| days.to_string())),
            ("host", self.backend.clone()),
            ("order", Some(self.order.replace('-', "_"))),
            ("cursor", cursor),
        ];
        match client
            .get(&with_query(&fleet_path(&self.fleet, "/endpoints"), &query))
            .await
        {
            Ok(page) => Ok(page),
            Err(error) => Err(with_fleet_hint(client, error, &self.fleet).await),
        }
    }

    /// Goes to standard error, so that a script that reads JSON shows it too.
    fn short_history_warning(&self, list: &api::EndpointList, now: Timestamp) -> Option<String> {
        let days = self.unused?;
        let since: Timestamp = list.requests_known_since.parse().ok()?;
        let period =
            SignedDuration::from_secs(days.saturating_mul(SECONDS_PER_DAY).try_into().ok()?);
        if now.duration_since(since) >= period {
            return None;
        }
        Some(format!(
            "warning: requests are known only since {}, which is less than {}",
            list.requests_known_since,
            plural(days, "day")
        ))
    }
}

fn warn_of_other_versions(node_count: u64) {
    if let Some(warning) = api::describe_nodes_on_other_versions(node_count) {
        krakend_log::print_stderr!("warning: {warning}; see `nodes`");
    }
}

fn format_access(endpoint: &api::Endpoint) -> String {
    match &endpoint.protection {
        None => "removed".into(),
        Some(protection) if protection.access.is_empty() => "OPEN".into(),
        Some(protection) => protection.access.join(", "),
    }
}

fn format_last_request(endpoint: &api::Endpoint) -> String {
    match &endpoint.last_request_at {
        Some(time) => time.clone(),
        None if endpoint.is_counted => "none".into(),
        None => "not counted".into(),
    }
}

fn format_list(list: &api::EndpointList) -> String {
    let fleet = &list.fleet;
    if list.version == 0 {
        return format!(
            "fleet {fleet} has no version: publish one with `config publish FILE{}`",
            fleet_flag(fleet)
        );
    }
    let mut summary = format!(
        "{} of {} in v{} of fleet {fleet}; requests are known since {}",
        list.matching,
        plural(list.total, "endpoint"),
        list.version,
        list.requests_known_since
    );
    if list.endpoints.is_empty() {
        return summary;
    }
    if (list.endpoints.len() as u64) < list.matching {
        summary += &format!("; the first {} are shown", list.endpoints.len());
    }
    let columns = [
        "endpoint",
        "team",
        "access",
        "requests 24h",
        "5xx 24h",
        "last request",
        "added",
    ];
    let mut table = table(&columns);
    for endpoint in &list.endpoints {
        table.add_row([
            endpoint.route().replace(char::is_control, " "),
            or_dash(endpoint.team.as_ref()),
            format_access(endpoint),
            endpoint.requests.to_string(),
            endpoint.errors.to_string(),
            format_last_request(endpoint),
            or_dash(endpoint.added_at.as_ref()),
        ]);
    }
    format!("{table}\n\n{summary}")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        list: EndpointListArgs,
    }

    #[test]
    fn a_list_of_unused_endpoints_warns_if_it_knows_less_than_the_period() {
        let list = api::EndpointList {
            requests_known_since: "2027-01-01T00:00:00Z".into(),
            ..api::EndpointList::default()
        };
        let now = "2027-01-11T00:00:00Z".parse().unwrap();
        for (flags, warns) in [
            ("--unused", true),
            ("--unused 11d", true),
            ("--unused 10", false),
            ("--open", false),
        ] {
            let line = Line::parse_from(format!("list {flags}").split(' '));
            assert_eq!(
                line.list.short_history_warning(&list, now).is_some(),
                warns,
                "{flags}"
            );
        }
        assert!(parse_days("36h").is_err());
    }
}
