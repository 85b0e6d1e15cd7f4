//! `limits`: the clients that rate limits have rejected.

use krakend_api as api;

use crate::{
    api_path::fleet_path, client::ApiClient, fleet_lookup::with_fleet_hint, output::OutputFormat,
    tables::table,
};

#[derive(clap::Args)]
pub struct LimitsArgs {
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
    /// Number of clients to show, at most 1,000
    #[arg(short = 'n', long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

impl LimitsArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match client
            .get(&fleet_path(
                &self.fleet,
                &format!("/limited-clients?limit={}", self.limit),
            ))
            .await
        {
            Ok(report) => output.print(&report, |it| format_report(it, &self.fleet)),
            Err(error) => Err(with_fleet_hint(client, error, &self.fleet).await),
        }
    }
}

fn format_report(report: &api::LimitedClientReport, fleet: &str) -> String {
    if report.clients.is_empty() {
        return format!(
            "fleet {fleet} has limited nobody in the last hour, or since the leader changed"
        );
    }
    let mut table = table(&["client", "limit", "requests", "outcome", "last"]);
    for it in &report.clients {
        let outcome = if it.shadow {
            "served (shadow mode)"
        } else {
            "rejected"
        };
        let client = it.client.as_deref().unwrap_or("(all clients)");
        table.add_row(
            [
                client,
                &it.limit,
                &it.requests.to_string(),
                outcome,
                &it.last_at,
            ]
            .map(str::to_owned),
        );
    }
    table.to_string()
}
