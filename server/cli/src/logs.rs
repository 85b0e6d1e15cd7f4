//! `log` and `log-level`: read the logs of managers and nodes, and change their verbosity.

use anyhow::{Context, bail};
use http::Method;
use krakend_api as api;
use serde::Deserialize;

use super::{
    api_path::node_path,
    client::{ApiClient, ApiRequest},
    error_report,
    follow::{POLL_INTERVAL, PollRetrier},
    node_lookup,
    output::OutputFormat,
};

const PATH: &str = "/v1/log";
/// Managers and nodes retain at most this many log lines.
const MAX_LINES: u32 = 2_000;

#[derive(clap::Args)]
pub struct LogArgs {
    /// Number of lines to show, at most 2,000
    #[arg(
        short = 'n',
        long = "limit",
        value_name = "LIMIT",
        default_value_t = 200
    )]
    lines: u32,
    /// Follow new entries until Ctrl-C; with json, one object per line
    #[arg(short, long)]
    follow: bool,
}

#[derive(clap::Args)]
pub struct LogLevelArgs {
    /// Level to set: error, warn, info, debug, trace, or a list of target=level [default: show the current level]
    level: Option<String>,
    /// Apply to this node, by name or id, instead of the manager
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Reset to the level in the settings
    #[arg(long, conflicts_with = "level")]
    reset: bool,
}

/// A response from the log endpoint of a manager or a node.
#[derive(Deserialize)]
struct LogPage {
    /// The manager that wrote the log. Absent in a node's log.
    manager: Option<String>,
    lines: Vec<api::NodeLogLine>,
    last: Option<String>,
    #[serde(default)]
    missed: u64,
}

impl LogArgs {
    /// Runs `log`, which prints a manager's log.
    pub async fn show_manager_log(
        self,
        client: &ApiClient,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        if self.follow {
            // Stay with one manager, because each has its own log.
            return follow(
                &client.pinned_to_first_reachable().await?,
                PATH,
                self.lines,
                output,
            )
            .await;
        }
        let log: api::ManagerLog = client.get(&format!("{PATH}?lines={}", self.lines)).await?;
        output.print(&log, |log| format_log_lines(&log.lines))
    }

    /// Runs `nodes log`, which prints a node's log.
    pub async fn show_node_log(
        self,
        client: &ApiClient,
        node: &str,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let path = node_path(&node_lookup::find(client, node).await?, "/log");
        if self.follow {
            return follow(client, &path, self.lines, output).await;
        }
        let log: api::NodeLog = client.get(&format!("{path}?lines={}", self.lines)).await?;
        output.print(&log, |log| format_log_lines(&log.lines))
    }
}

/// Polls the log and prints each line once. After a restart, continues with the first line of the new process.
async fn follow(
    client: &ApiClient,
    path: &str,
    lines: u32,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let first: LogPage = client.get(&format!("{path}?lines={lines}")).await?;
    print_page(&first, output)?;
    let mut cursor = first
        .last
        .context("its version cannot stream the log: upgrade it, or omit --follow")?;
    let mut retrier = PollRetrier::new(output);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let path = format!("{path}?lines={MAX_LINES}&after={cursor}");
        let page: LogPage = match client.get(&path).await {
            Ok(page) => page,
            Err(error) => {
                retrier.back_off(error).await?;
                continue;
            }
        };
        retrier.reset();
        if page.manager != first.manager {
            bail!("several managers answer in turn: name one with --server to follow its log");
        }
        print_page(&page, output)?;
        cursor = page.last.unwrap_or(cursor);
    }
}

fn print_page(page: &LogPage, output: OutputFormat) -> anyhow::Result<()> {
    if page.missed > 0 {
        let missed = page.missed;
        let warning = anyhow::anyhow!("dropped {missed} lines that were logged too fast");
        error_report::print_error(&warning, output);
    }
    let mut lines = page.lines.iter();
    lines.try_for_each(|line| {
        output.print_item(line, |it| format_log_lines(std::slice::from_ref(it)))
    })
}

impl LogLevelArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let (name, path) = match &self.node {
            None => (None, "/v1/log-level".to_owned()),
            Some(node) => {
                let node = node_lookup::find(client, node).await?;
                let path = node_path(&node, "/log-level");
                (Some(node.name), path)
            }
        };
        if self.level.is_none() && !self.reset {
            let current: api::LogLevel = client.get(&path).await?;
            return output.print(&current, |it| it.level.clone().unwrap_or_default());
        }
        let until = if self.reset {
            "from its settings"
        } else {
            "until its next start"
        };
        let request = ApiRequest {
            method: Method::PUT,
            ..ApiRequest::post(path, &serde_json::json!({ "level": self.level }))
        };
        let updated: api::LogLevel = serde_json::from_slice(&client.request(request).await?)?;
        output.print(&updated, |updated| {
            let name = name.as_deref().unwrap_or("the manager that answered");
            let level = updated.level.as_deref().unwrap_or_default();
            format!("{name} logs at {level}, {until}")
        })
    }
}

pub fn format_log_lines(lines: &[api::NodeLogLine]) -> String {
    let lines = lines.iter().map(|line| {
        format!(
            "{} {:<5} {} {}",
            line.time, line.level, line.source, line.message
        )
    });
    lines.collect::<Vec<_>>().join("\n")
}
