//! `events`: lists events with the API's filters, once, repeatedly with `--watch`, or as they occur with `--follow`.

mod follow;
mod sse;

use krakend_api as api;

use super::{
    api_path::{percent_encode, with_query},
    client::ApiClient,
    fleet_lookup::with_fleet_hint,
    output::OutputFormat,
    tables,
    watch::WatchArgs,
};

/// The maximum number of events that the API returns per page.
const PAGE_SIZE: u32 = 1_000;

#[derive(clap::Args)]
pub struct EventsArgs {
    /// Number of events to list; the newest 5,000 are retained
    #[arg(long, default_value_t = 20)]
    limit: u32,
    /// Only show events of these kinds, separated by commas, for example node_down
    #[arg(long)]
    kind: Option<String>,
    /// Only show events of this fleet
    #[arg(long)]
    fleet: Option<String>,
    /// Follow new events until Ctrl-C; with json, one object per line
    #[arg(short, long, conflicts_with = "watch")]
    follow: bool,
    #[command(flatten)]
    watch: WatchArgs,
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
            return follow::run(client, &path, &stream, self.limit as usize, output).await;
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
