//! `stats` and `events`: query statistics and events with the API's filters, once or repeatedly with `--watch`.

use krakend_api as api;

use super::{
    OutputFormat, client::ApiClient, commands::percent_encode, configuration::with_fleet_hint,
    filter_validation::StatisticsFilter, follow, former_nodes, tables, watch::WatchArgs,
};

/// The maximum number of events that the API returns per page.
const PAGE_SIZE: u32 = 1_000;

#[derive(clap::Args)]
pub struct StatsArgs {
    /// Fleet to use [default: the node's, or else `default`]
    #[arg(long)]
    fleet: Option<String>,
    /// Only this node, by name or id
    #[arg(long)]
    node: Option<String>,
    /// Only this endpoint, as the configuration writes it, for example /users/{id}
    #[arg(long)]
    endpoint: Option<String>,
    /// Only this method, for example GET
    #[arg(long)]
    method: Option<String>,
    /// Only this backend, also over time: its host, its URL pattern, or both in a row
    #[arg(long)]
    backend: Option<String>,
    /// Seconds to look back
    #[arg(long, value_name = "SECONDS", default_value_t = 3600, conflicts_with_all = ["from", "to"])]
    range_s: u64,
    /// Start time (RFC 3339), for example 2026-11-21T10:00:00Z, instead of --range-s
    #[arg(long)]
    from: Option<String>,
    /// End time (RFC 3339) [default: now]
    #[arg(long)]
    to: Option<String>,
    /// Length of the steps, such as 60s or 1h, or 10s for the last minutes; shown with --backend, in json and yaml
    /// [default: the finest available]
    #[arg(long)]
    step: Option<String>,
    /// How many endpoints and backends to list; the rest is summed as (other) [default: all]
    #[arg(long)]
    top: Option<usize>,
    /// Sort order [default: by name]
    #[arg(long, value_parser = ["requests", "errors", "p99", "bytes"])]
    order: Option<String>,
    #[command(flatten)]
    watch: WatchArgs,
}

#[derive(clap::Args)]
pub struct EventsArgs {
    /// How many; the newest 5,000 are kept
    #[arg(long, default_value_t = 20)]
    limit: u32,
    /// Only this kind, for example node_down, or several separated by commas
    #[arg(long)]
    kind: Option<String>,
    /// Only of this fleet
    #[arg(long)]
    fleet: Option<String>,
    /// Follow new events until Ctrl-C; with json, one object per line
    #[arg(short, long, conflicts_with = "watch")]
    follow: bool,
    #[command(flatten)]
    watch: WatchArgs,
}

impl StatsArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let node = match &self.node {
            Some(name_or_id) => Some(former_nodes::find_id(client, name_or_id).await?),
            None => None,
        };
        let range = self.from.is_none().then(|| self.range_s.to_string());
        // The API sorts rows by name unless `top` is set, so `--order` needs a limit.
        let top = self.top.or(self.order.is_some().then_some(2_000));
        let filter = StatisticsFilter {
            fleet: self.fleet,
            endpoint: self.endpoint,
            method: self.method,
            backend: self.backend,
        };
        let path = with_query(
            "/v1/statistics",
            &[
                ("fleet", filter.fleet.clone()),
                ("node", node),
                ("endpoint", filter.endpoint.clone()),
                ("method", filter.method.clone()),
                ("backend", filter.backend.clone()),
                ("range_s", range),
                ("from", self.from),
                ("to", self.to),
                ("step", self.step),
                ("top", top.map(|it| it.to_string())),
                ("order", self.order),
            ],
        );
        self.watch
            .show(output, || async {
                let response: api::Statistics = client.get(&path).await?;
                let lacks_backend = filter.backend.is_some() && response.backends.is_empty();
                if lacks_backend || response.totals.requests == 0 {
                    filter.validate(client).await?;
                }
                output.render(&response, tables::statistics)
            })
            .await
    }
}

impl EventsArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let fleet = self.fleet.clone().unwrap_or_default();
        match self.print(client, output).await {
            Err(error) if !fleet.is_empty() => Err(with_fleet_hint(client, error, &fleet).await),
            result => result,
        }
    }

    async fn print(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let kind = self
            .kind
            .map(|it| krakend_settings::parse_list(&[it]).join(","));
        let path = with_query(
            "/v1/events",
            &[
                ("history", Some("true".into())),
                ("limit", Some(self.limit.min(PAGE_SIZE).to_string())),
                ("kind", kind.clone()),
                ("fleet", self.fleet.clone()),
            ],
        );
        if self.follow {
            let live = ("live", Some("false".into()));
            let filters = [live, ("kind", kind), ("fleet", self.fleet)];
            let stream = with_query("/v1/events", &filters);
            return follow::events(client, (&path, &stream), self.limit as usize, output).await;
        }
        self.watch
            .show(output, || async {
                let response = fetch_newest(client, &path, self.limit as usize).await?;
                output.render(&response, tables::events)
            })
            .await
    }
}

/// Fetches the newest `limit` events, following pagination.
async fn fetch_newest(
    client: &ApiClient,
    path: &str,
    limit: usize,
) -> anyhow::Result<api::EventList> {
    let mut list: api::EventList = client.get(path).await?;
    while list.events.len() < limit
        && let Some(cursor) = &list.next_cursor
    {
        let next = format!("{path}&cursor={}", percent_encode(cursor));
        let mut page: api::EventList = client.get(&next).await?;
        list.events.append(&mut page.events);
        list.next_cursor = page.next_cursor;
    }
    list.events.truncate(limit);
    Ok(list)
}

fn with_query(path: &str, pairs: &[(&str, Option<String>)]) -> String {
    let parameters = pairs.iter().filter_map(|(key, value)| {
        let value = value.as_ref()?;
        Some(format!("{key}={}", percent_encode(value)))
    });
    format!("{path}?{}", parameters.collect::<Vec<_>>().join("&"))
}
