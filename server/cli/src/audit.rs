//! `audit …`: who did what.

use std::path::PathBuf;

use anyhow::bail;
use clap::Subcommand;
use krakend_api as api;

use super::{
    Output,
    client::{ApiClient, Ask},
    commands::encode,
    existing,
    follow::{LOOK_EVERY, Trouble},
    output::write_to,
    table::Table,
    watch::Watch,
};

const PAGE: u32 = 500;

#[derive(clap::Args, Clone, Default)]
pub struct Filter {
    /// Only of this fleet
    #[arg(long)]
    fleet: Option<String>,
    /// Only by this token or manager, by name
    #[arg(long)]
    actor: Option<String>,
    /// Only this action, for example publish
    #[arg(long)]
    action: Option<String>,
    /// Start time (RFC 3339), for example 2026-11-21T10:00:00Z
    #[arg(long)]
    from: Option<String>,
    /// End time (RFC 3339)
    #[arg(long)]
    to: Option<String>,
    /// Only records that contain this text, ignoring case
    #[arg(short, long, value_name = "TEXT")]
    query: Option<String>,
}

impl Filter {
    /// To be asked where nothing was found.
    async fn must_exist(&self, client: &ApiClient) -> anyhow::Result<()> {
        let [fleet, actor, action] = [&self.fleet, &self.actor, &self.action].map(Option::as_deref);
        existing::in_trail(client, fleet, actor, action).await
    }

    fn parameters(&self) -> String {
        let parts = [
            ("fleet", &self.fleet),
            ("actor", &self.actor),
            ("action", &self.action),
            ("from", &self.from),
            ("to", &self.to),
            ("q", &self.query),
        ];
        let given = parts.iter().filter_map(|(name, value)| {
            let value = value.as_ref()?;
            Some(format!("&{name}={}", encode(value)))
        });
        given.collect()
    }
}

#[derive(Subcommand)]
pub enum Audit {
    /// List recent writes: who, what, before, after, from where
    List {
        #[command(flatten)]
        filter: Filter,
        /// How many, at most 1,000
        #[arg(long, default_value_t = 50)]
        limit: u32,
        /// Follow new entries until Ctrl-C; with json, one object per line
        #[arg(short, long, conflicts_with = "watch")]
        follow: bool,
        #[command(flatten)]
        watch: Watch,
    },
    /// Export the whole trail, oldest first, one JSON record per line, with the hashes that chain them
    Export {
        #[command(flatten)]
        filter: Filter,
        /// File to write [default: standard output]
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Verify the hash chain; exits with 1 if it is broken
    Verify,
}

impl Audit {
    pub async fn run(self, client: &ApiClient, output: Output) -> anyhow::Result<()> {
        match self {
            Self::List {
                filter,
                limit,
                follow: false,
                watch,
            } => {
                let path = format!("/v1/audit?limit={limit}{}", filter.parameters());
                watch
                    .show(output, || async {
                        let found: api::AuditList = client.get(&path).await?;
                        if found.records.is_empty() {
                            filter.must_exist(client).await?;
                        }
                        output.text(&found, table)
                    })
                    .await
            }
            Self::List { filter, limit, .. } => follow(client, &filter, limit, output).await,
            Self::Export { filter, file } => {
                let mut records = all(client, &filter).await?;
                if records.is_empty() {
                    filter.must_exist(client).await?;
                }
                records.reverse();
                let mut text = String::new();
                for record in &records {
                    text.push_str(&serde_json::to_string(record)?);
                    text.push('\n');
                }
                write_to(file.as_deref(), text.as_bytes())
            }
            Self::Verify => {
                let found: api::AuditVerification = client.get("/v1/audit/verify").await?;
                output.print(&found, verified)?;
                match found.ok {
                    true => Ok(()),
                    false => bail!(
                        "the audit trail fails verification: {}",
                        found.problem.unwrap_or_default()
                    ),
                }
            }
        }
    }
}

/// Newest first, page by page.
async fn all(client: &ApiClient, filter: &Filter) -> anyhow::Result<Vec<api::AuditRecord>> {
    let mut records = Vec::new();
    let mut cursor = String::new();
    loop {
        let path = format!("/v1/audit?limit={PAGE}{}{cursor}", filter.parameters());
        let page: api::AuditList = client.get(&path).await?;
        records.extend(page.records);
        match page.next_cursor {
            Some(next) => cursor = format!("&cursor={}", encode(&next)),
            None => return Ok(records),
        }
    }
}

/// The newest records, then each that is written, once.
async fn follow(
    client: &ApiClient,
    asked: &Filter,
    limit: u32,
    output: Output,
) -> anyhow::Result<()> {
    let filter = asked.parameters();
    let path = format!("/v1/audit?limit={limit}{filter}");
    let newest: api::AuditList = client.get(&path).await?;
    if newest.records.is_empty() {
        asked.must_exist(client).await?;
    }
    for record in newest.records.iter().take(limit as usize).rev() {
        output.item(record, line)?;
    }
    let mut last = newest.records.first().map_or(0, |it| it.index);
    let mut trouble = Trouble::new(output);
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let ask = Ask {
            path: format!("/v1/audit/export?cursor={last}{filter}"),
            ..Ask::default()
        };
        let records = match client.ask(ask).await {
            Ok(records) => records,
            Err(error) => {
                trouble.bear(error).await?;
                continue;
            }
        };
        trouble.is_over();
        for text in records.split(|it| *it == b'\n').filter(|it| !it.is_empty()) {
            let record: api::AuditRecord = serde_json::from_slice(text)?;
            output.item(&record, line)?;
            last = record.index;
        }
    }
}

fn line(record: &api::AuditRecord) -> String {
    let (time, index, who) = (&record.time, record.index, &record.actor.name);
    let after = record.after.as_ref();
    let after = after.map_or(String::new(), |it| format!(": {it}"));
    let (action, subject) = (&record.action, &record.subject);
    format!("{time}  {index}  {who}  {action} {subject}{after}").replace(['\n', '\r'], " ")
}

fn table(list: &api::AuditList) -> String {
    let mut table = Table::new(&[
        "index", "time", "who", "action", "what", "before", "after", "from",
    ]);
    let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".into());
    for record in &list.records {
        table.add_row([
            record.index.to_string(),
            record.time.clone(),
            record.actor.name.clone(),
            record.action.clone(),
            record.subject.clone(),
            text(&record.before),
            text(&record.after),
            text(&record.actor.address),
        ]);
    }
    format!("{table}\n{} of {} records", list.records.len(), list.total)
}

fn verified(found: &api::AuditVerification) -> String {
    let number = |index: Option<u64>| index.map_or("-".into(), |index| index.to_string());
    format!(
        "{} records, index {} to {}: {}\nhead {}",
        found.records,
        number(found.from_index),
        number(found.to_index),
        if found.ok {
            "the chain holds"
        } else {
            "the chain is broken"
        },
        found.head.as_deref().unwrap_or("-")
    )
}
