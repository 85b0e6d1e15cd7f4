//! `log` and `log-level`: what managers and nodes write, and how much of it.

use anyhow::{Context, bail};
use http::Method;
use krakend_api as api;
use serde::Deserialize;

use super::{
    Output,
    client::{ApiClient, Ask},
    failure,
    follow::{LOOK_EVERY, Trouble},
    nodes,
};

const PATH: &str = "/v1/log";
/// More than this nobody keeps.
const MAX_LINES: u32 = 2_000;

#[derive(clap::Args)]
pub struct Lines {
    /// How many lines, at most 2,000
    #[arg(short = 'n', long, default_value_t = 200)]
    lines: u32,
    /// Follow new entries until Ctrl-C; with json, one object per line
    #[arg(short, long)]
    follow: bool,
}

#[derive(clap::Args)]
pub struct LogLevel {
    /// error, warn, info, debug, trace, or a list of target=level [default: show the current level]
    level: Option<String>,
    /// A node, by name or id, instead of the manager
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Reset to the level in the settings
    #[arg(long, conflicts_with = "level")]
    reset: bool,
}

/// An answer of either log.
#[derive(Deserialize)]
struct Part {
    /// Absent in a node's.
    manager: Option<String>,
    lines: Vec<api::NodeLogLine>,
    last: Option<String>,
    #[serde(default)]
    missed: u64,
}

impl Lines {
    /// `log`
    pub async fn of_manager(self, client: &ApiClient, output: Output) -> anyhow::Result<()> {
        if self.follow {
            // Each manager has a log of its own.
            return follow(&client.first().await?, PATH, self.lines, output).await;
        }
        let log: api::ManagerLog = client.get(&format!("{PATH}?lines={}", self.lines)).await?;
        output.print(&log, |log| nodes::log_lines(&log.lines))
    }

    /// `nodes log`
    pub async fn of_node(
        self,
        client: &ApiClient,
        node: &str,
        output: Output,
    ) -> anyhow::Result<()> {
        let path = nodes::path(&nodes::find(client, node).await?, "/log");
        if self.follow {
            return follow(client, &path, self.lines, output).await;
        }
        let log: api::NodeLog = client.get(&format!("{path}?lines={}", self.lines)).await?;
        output.print(&log, |log| nodes::log_lines(&log.lines))
    }
}

/// Each line once. After a restart it goes on with the new program's first line.
async fn follow(client: &ApiClient, path: &str, lines: u32, output: Output) -> anyhow::Result<()> {
    let first: Part = client.get(&format!("{path}?lines={lines}")).await?;
    print(&first, output)?;
    let mut last = first
        .last
        .context("its version cannot stream the log: upgrade it, or omit --follow")?;
    let mut trouble = Trouble::new(output);
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let path = format!("{path}?lines={MAX_LINES}&after={last}");
        let part: Part = match client.get(&path).await {
            Ok(part) => part,
            Err(error) => {
                trouble.bear(error).await?;
                continue;
            }
        };
        trouble.is_over();
        if part.manager != first.manager {
            bail!("several managers answer in turn: name one with --server to follow its log");
        }
        print(&part, output)?;
        last = part.last.unwrap_or(last);
    }
}

fn print(part: &Part, output: Output) -> anyhow::Result<()> {
    if part.missed > 0 {
        let missed = part.missed;
        let lost = anyhow::anyhow!("dropped {missed} lines that were logged too fast");
        failure::tell(&lost, output);
    }
    let mut lines = part.lines.iter();
    lines.try_for_each(|line| output.item(line, |it| nodes::log_lines(std::slice::from_ref(it))))
}

impl LogLevel {
    pub async fn run(self, client: &ApiClient, output: Output) -> anyhow::Result<()> {
        let (name, path) = match &self.node {
            None => (None, "/v1/log-level".to_owned()),
            Some(node) => {
                let node = nodes::find(client, node).await?;
                let path = nodes::path(&node, "/log-level");
                (Some(node.name), path)
            }
        };
        if self.level.is_none() && !self.reset {
            let holds: api::LogLevel = client.get(&path).await?;
            return output.print(&holds, |it| it.level.clone().unwrap_or_default());
        }
        let until = match self.reset {
            true => "from its settings",
            false => "until its next start",
        };
        let ask = Ask {
            method: Method::PUT,
            ..Ask::post(path, &serde_json::json!({ "level": self.level }))
        };
        let set: api::LogLevel = serde_json::from_slice(&client.ask(ask).await?)?;
        output.print(&set, |set| {
            let name = name.as_deref().unwrap_or("the manager that answered");
            let level = set.level.as_deref().unwrap_or_default();
            format!("{name} logs at {level}, {until}")
        })
    }
}
