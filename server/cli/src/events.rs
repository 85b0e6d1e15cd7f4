//! `events`: lists events with the API's filters, once, repeatedly with `--watch`, or as they occur with `--follow`.

mod filter;
mod follow;
mod sse;

use std::slice;

use krakend_api as api;

use super::{
    api_path::{percent_encode, with_query},
    client::ApiClient,
    fleet_lookup::with_fleet_hint,
    former_nodes,
    output::OutputFormat,
    tables,
    time_range::TimeRangeArgs,
    watch::WatchArgs,
};
use filter::EventFilter;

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
    /// Only show events about this node, by name or id
    #[arg(long)]
    node: Option<String>,
    /// Only show events that contain this text, ignoring case
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    #[command(flatten)]
    range: TimeRangeArgs,
    /// Follow new events until Ctrl-C; with json, one object per line
    #[arg(short, long, conflicts_with_all = ["watch", "until"])]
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
            .as_ref()
            .map(|kinds| krakend_settings::parse_list(slice::from_ref(kinds)).join(","));
        let node_id = match &self.node {
            Some(name_or_id) => Some(former_nodes::find_id(client, name_or_id).await?),
            None => None,
        };
        let filter = || {
            anyhow::Ok(EventFilter {
                node_id: node_id.clone(),
                lowercase_text: self.search.as_deref().map(str::to_lowercase),
                range: self.range.resolve(),
            })
        };
        let page_size = if filter()?.is_empty() {
            self.limit.min(PAGE_SIZE)
        } else {
            PAGE_SIZE
        };
        let path = with_query(
            "/v1/events",
            &[
                ("history", Some("true".into())),
                ("limit", Some(page_size.to_string())),
                ("kind", kind.clone()),
                ("fleet", self.fleet.clone()),
            ],
        );
        let limit = self.limit as usize;
        if self.follow {
            let live = ("live", Some("false".into()));
            let filters = [live, ("kind", kind), ("fleet", self.fleet.clone())];
            let stream = with_query("/v1/events", &filters);
            return follow::run(client, &path, &stream, limit, filter()?, output).await;
        }
        self.watch
            .show(output, || async {
                let first_page = client.get(&path).await?;
                let list = collect_newest(client, &path, first_page, limit, &filter()?).await?;
                output.render(&list, tables::events)
            })
            .await
    }
}

/// Collects the newest `limit` matching events, from `list` and the later pages of `path`.
async fn collect_newest(
    client: &ApiClient,
    path: &str,
    mut list: api::EventList,
    limit: usize,
    filter: &EventFilter,
) -> anyhow::Result<api::EventList> {
    list.events.retain(|event| filter.matches(event));
    while list.events.len() < limit
        && let Some(cursor) = &list.next_cursor
    {
        let next = format!("{path}&cursor={}", percent_encode(cursor));
        let page: api::EventList = client.get(&next).await?;
        list.events.extend(
            page.events
                .into_iter()
                .filter(|event| filter.matches(event)),
        );
        list.next_cursor = page.next_cursor;
    }
    list.events.truncate(limit);
    Ok(list)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::test_support::{mock_manager, parse_args};

    fn event(hour: u64, node: &str, message: &str) -> Value {
        json!({
            "index": hour, "position": 0, "time": format!("2026-11-21T{hour}:00:00Z"),
            "kind": "node_down", "subject_id": node, "message": message,
        })
    }

    #[tokio::test]
    async fn the_filters_apply_to_every_page() {
        let first = [
            event(16, "a", "down"),
            event(15, "b", "down"),
            event(14, "a", "Down"),
        ];
        let first = json!({"events": first, "oldest_index": 1, "next_cursor": "14"});
        let second = [
            event(13, "a", "up"),
            event(12, "a", "down"),
            event(11, "a", "down"),
        ];
        let second = json!({"events": second, "oldest_index": 1});
        let (client, _) = mock_manager(vec![("200 OK", second.to_string())]).await;
        let range: TimeRangeArgs =
            parse_args("--since 2026-11-21T12:00:00Z --until 2026-11-21T16:00:00Z").expect("flags");
        let filter = EventFilter {
            node_id: Some("a".into()),
            lowercase_text: Some("down".into()),
            range: range.resolve(),
        };
        let first = serde_json::from_value(first).expect("a page");
        let list = collect_newest(&client, "/e?", first, 5, &filter).await;
        let events = list.expect("events").events;
        assert_eq!(
            Vec::from_iter(events.iter().map(|event| event.index)),
            [14, 12]
        );
    }
}
