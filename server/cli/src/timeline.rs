//! `timeline`: a fleet's traffic, incidents, versions, elections and changes of nodes in one list.

use jiff::Timestamp;
use krakend_api as api;

use super::{
    api_path::with_query,
    client::ApiClient,
    fleet_lookup::with_fleet_hint,
    output::OutputFormat,
    tables::{format_duration, format_totals, table, variant_name},
    time_range::TimeRangeArgs,
};

#[derive(clap::Args)]
pub struct TimelineArgs {
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
    #[command(flatten)]
    range: TimeRangeArgs,
}

impl TimelineArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let fleet = ("fleet", Some(self.fleet.clone()));
        let [from, to] = self.range.to_query();
        let query = [fleet.clone(), from, to];
        let timeline: api::Timeline = match client.get(&with_query("/v1/timeline", &query)).await {
            Ok(timeline) => timeline,
            Err(error) => return Err(with_fleet_hint(client, error, &self.fleet).await),
        };
        let query = [
            fleet,
            ("from", Some(timeline.from.clone())),
            ("to", Some(timeline.to.clone())),
            ("top", Some("1".into())),
        ];
        let traffic = client.get(&with_query("/v1/statistics", &query)).await;
        let traffic =
            traffic.map_or_else(|error| format!("no data: {error}"), |it| format_totals(&it));
        output.print(&timeline, |it| format_timeline(it, &traffic))
    }
}

fn format_timeline(timeline: &api::Timeline, traffic: &str) -> String {
    let mut lines = vec![
        format!(
            "Fleet {}, from {} to {}",
            timeline.fleet, timeline.from, timeline.to
        ),
        format!("Traffic: {traffic}"),
    ];
    lines.extend(
        timeline
            .incomplete_before
            .as_ref()
            .map(|it| format!("Entries before {it} are incomplete")),
    );
    let mut table = table(&["time", "what"]);
    for entry in &timeline.entries {
        let text = match (&entry.incident, &entry.event, entry.similar_events) {
            (Some(incident), ..) => format_incident(incident),
            (None, Some(event), 0) => event.message.clone(),
            (None, Some(event), similar) => {
                format!("{} (and {similar} more like it)", event.message)
            }
            (None, None, _) => continue,
        };
        table.add_row([entry.time.clone(), text]);
    }
    lines.push(if timeline.entries.is_empty() {
        "Nothing happened".into()
    } else {
        format!("\n{table}")
    });
    lines.join("\n")
}

fn format_incident(incident: &api::Incident) -> String {
    let seconds = |time: &str| time.parse::<Timestamp>().map_or(0, |it| it.as_second());
    let duration = incident
        .ended_at
        .as_deref()
        .map(|end| format_duration(seconds(end).abs_diff(seconds(&incident.started_at))));
    let status = duration.map_or_else(|| variant_name(incident.status), |it| format!("for {it}"));
    let id = incident.id.map(|it| format!(" {it}")).unwrap_or_default();
    let version = incident
        .version
        .map(|it| format!(", since v{it}"))
        .unwrap_or_default();
    format!(
        "incident{id} ({}, {status}{version}): {}",
        variant_name(incident.severity),
        incident.title
    )
}
