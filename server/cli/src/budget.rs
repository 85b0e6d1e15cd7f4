//! `budget …`: shows how large the state may be and how far back statistics reach, and confirms a lower budget.

use clap::Subcommand;
use krakend_api as api;
use krakend_format as format;

use super::{
    client::{ApiClient, ApiRequest},
    output::OutputFormat,
    tables::variant_name,
    watch::WatchArgs,
};

const PATH: &str = "/v1/budget";

#[derive(Subcommand)]
pub enum BudgetCommand {
    /// Show the budget and the statistics; the same as `budget` without a subcommand
    Status(WatchArgs),
    /// Let a lower budget delete the oldest statistics (admin only)
    Confirm,
}

impl BudgetCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match self {
            Self::Status(watch) => watch.show_path(client, PATH, output, format_budget).await,
            Self::Confirm => confirm(client, output).await,
        }
    }
}

async fn confirm(client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
    let budget: api::Budget = client.get(PATH).await?;
    let Some(plan) = budget.plan.as_ref().filter(|_| budget.unconfirmed) else {
        return output.print(&budget, |_| {
            "no lower budget waits for a confirmation".into()
        });
    };
    let body = serde_json::json!({ "statistics_bytes": plan.statistics_bytes });
    let response = client
        .request(ApiRequest::post("/v1/budget/confirm", &body))
        .await?;
    let confirmed: api::Budget = serde_json::from_slice(&response)?;
    output.print(&confirmed, |confirmed| {
        format!(
            "statistics are being cut from {} to {}, the oldest first",
            format::bytes(budget.statistics_bytes),
            format::bytes(confirmed.statistics_max_bytes)
        )
    })
}

/// Describes the reach and the size of the statistics in one line.
pub fn history_line(budget: &api::Budget) -> String {
    let size = format!(
        "{} of {}",
        format::bytes(budget.statistics_bytes),
        format::bytes(budget.statistics_max_bytes)
    );
    match (&budget.history_since, &budget.minutes_since) {
        (Some(history), Some(minutes)) => {
            format!("since {history}, by the minute since {minutes}; {size}")
        }
        (Some(history), None) => format!("since {history}; {size}"),
        (None, _) => format!("no statistics yet; {size}"),
    }
}

fn format_budget(budget: &api::Budget) -> String {
    let mut lines = vec![format!("History     {}", history_line(budget))];
    let Some(plan) = &budget.plan else {
        lines.push("Budget      none yet".into());
        return lines.join("\n");
    };
    lines.push(format!(
        "Budget      {} for the whole state, because {} has {} of {}",
        format::bytes(plan.state_bytes),
        plan.manager,
        format::bytes(plan.resource_bytes),
        variant_name(plan.resource)
    ));
    lines.push(format!(
        "Other       {} of versions, files, keys, other records and the leader's caches",
        format::bytes(plan.other_bytes)
    ));
    let source = if plan.configured {
        ", set by `statistics_max_bytes`"
    } else {
        ""
    };
    lines.push(format!(
        "Statistics  {}{source}",
        format::bytes(plan.statistics_bytes)
    ));
    if budget.unconfirmed {
        lines.push(
            "Waiting     the statistics exceed that: `budget confirm` deletes the oldest".into(),
        );
    }
    lines.join("\n")
}
