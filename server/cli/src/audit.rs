//! `audit …`: lists, exports and verifies the audit trail.

mod collect;

use std::path::PathBuf;

use anyhow::bail;
use clap::Subcommand;
use krakend_api as api;

use super::{
    api_path::percent_encode,
    client::{ApiClient, ApiRequest},
    filter_validation,
    follow::{POLL_INTERVAL, PollRetrier},
    output::{OutputFormat, write_to},
    table::TextTable,
    watch::WatchArgs,
};

const PAGE_SIZE: u32 = 500;

#[derive(clap::Args, Clone, Default)]
pub struct AuditFilter {
    /// Only show records of this fleet
    #[arg(long)]
    fleet: Option<String>,
    /// Only show records by the token or manager with this name
    #[arg(long)]
    actor: Option<String>,
    /// Only show this action, for example publish
    #[arg(long)]
    action: Option<String>,
    /// Start time (RFC 3339), for example 2026-11-21T10:00:00Z
    #[arg(long)]
    from: Option<String>,
    /// End time (RFC 3339)
    #[arg(long)]
    to: Option<String>,
    /// Only show records that contain this text, ignoring case
    #[arg(short, long, value_name = "TEXT")]
    query: Option<String>,
    /// Only show this trail: access has reads of secrets, backups and sign-ins [default: all; for an export without --fleet,
    /// --actor, --action or --query, writes]
    #[arg(long, value_parser = ["writes", "access", "refusals", "all"])]
    trail: Option<String>,
}

impl AuditFilter {
    /// Fails if the filter names an unknown fleet, actor or action. Call this when a query returned no records.
    async fn validate(&self, client: &ApiClient) -> anyhow::Result<()> {
        let [fleet, actor, action] = [&self.fleet, &self.actor, &self.action].map(Option::as_deref);
        filter_validation::validate_audit_filter(client, fleet, actor, action).await
    }

    fn query_parameters(&self) -> String {
        let parts = [
            ("fleet", &self.fleet),
            ("actor", &self.actor),
            ("action", &self.action),
            ("from", &self.from),
            ("to", &self.to),
            ("q", &self.query),
            ("trail", &self.trail),
        ];
        let pairs = parts.iter().filter_map(|(name, value)| {
            let value = value.as_ref()?;
            Some(format!("&{name}={}", percent_encode(value)))
        });
        pairs.collect()
    }
}

#[derive(Subcommand)]
pub enum AuditCommand {
    /// List recent writes, reads of secrets and refusals with their actor, action, old and new values, and source address
    List {
        #[command(flatten)]
        filter: AuditFilter,
        /// Number of records to list, at most 1,000
        #[arg(long, default_value_t = 50)]
        limit: u32,
        /// Follow new entries until Ctrl-C; with json, one object per line
        #[arg(short, long, conflicts_with = "watch")]
        follow: bool,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Export a whole audit trail with its hash chain, oldest first, one JSON record per line
    Export {
        #[command(flatten)]
        filter: AuditFilter,
        /// File to write [default: standard output]
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Append the new records of all trails to a file, resuming at a stored position; reports gaps as lines with `gap`
    Collect(collect::CollectArgs),
    /// Verify the hash chain; exits with 1 if it is broken
    Verify,
}

impl AuditCommand {
    pub async fn run(mut self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        if let Self::List { filter, .. } = &mut self {
            filter.trail.get_or_insert_with(|| "all".into());
        }
        match self {
            Self::List {
                filter,
                limit,
                follow: false,
                watch,
            } => {
                let path = format!("/v1/audit?limit={limit}{}", filter.query_parameters());
                watch
                    .show(output, || async {
                        let response: api::AuditList = client.get(&path).await?;
                        if response.records.is_empty() {
                            filter.validate(client).await?;
                        }
                        output.render(&response, table)
                    })
                    .await
            }
            Self::List { filter, limit, .. } => follow(client, &filter, limit, output).await,
            Self::Export { filter, file } => {
                let mut records = fetch_all(client, &filter).await?;
                if records.is_empty() {
                    filter.validate(client).await?;
                }
                records.reverse();
                let mut text = String::new();
                for record in &records {
                    text.push_str(&serde_json::to_string(record)?);
                    text.push('\n');
                }
                write_to(file.as_deref(), text.as_bytes())
            }
            Self::Collect(collect) => collect.run(client, output).await,
            Self::Verify => {
                let response: api::AuditVerification = client.get("/v1/audit/verify").await?;
                output.print(&response, format_verification)?;
                if response.ok {
                    Ok(())
                } else {
                    bail!(
                        "the audit trail fails verification: {}",
                        response.problem.unwrap_or_default()
                    )
                }
            }
        }
    }
}

/// Fetches all pages of matching records, newest first.
async fn fetch_all(
    client: &ApiClient,
    filter: &AuditFilter,
) -> anyhow::Result<Vec<api::AuditRecord>> {
    let mut records = Vec::new();
    let mut cursor = String::new();
    loop {
        let path = format!(
            "/v1/audit?limit={PAGE_SIZE}{}{cursor}",
            filter.query_parameters()
        );
        let page: api::AuditList = client.get(&path).await?;
        records.extend(page.records);
        match page.next_cursor {
            Some(next) => cursor = format!("&cursor={}", percent_encode(&next)),
            None => return Ok(records),
        }
    }
}

/// Prints the newest records, then polls for new ones and prints each exactly once.
async fn follow(
    client: &ApiClient,
    filter: &AuditFilter,
    limit: u32,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let query = filter.query_parameters();
    let path = format!("/v1/audit?limit={limit}{query}");
    let newest: api::AuditList = client.get(&path).await?;
    if newest.records.is_empty() {
        filter.validate(client).await?;
    }
    for record in newest.records.iter().take(limit as usize).rev() {
        output.print_item(record, format_record)?;
    }
    let mut last_index = newest.records.first().map_or(0, |it| it.index);
    let mut retrier = PollRetrier::new(output);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let request = ApiRequest {
            path: format!("/v1/audit/export?cursor={last_index}{query}"),
            ..ApiRequest::default()
        };
        let records = match client.request(request).await {
            Ok(records) => records,
            Err(error) => {
                retrier.back_off(error).await?;
                continue;
            }
        };
        retrier.reset();
        for text in records.split(|it| *it == b'\n').filter(|it| !it.is_empty()) {
            let record: api::AuditRecord = serde_json::from_slice(text)?;
            output.print_item(&record, format_record)?;
            last_index = record.index;
        }
    }
}

fn format_record(record: &api::AuditRecord) -> String {
    let (time, index, actor) = (&record.time, record.index, &record.actor.name);
    let after = record.after.as_ref();
    let after = after.map_or(String::new(), |it| format!(": {it}"));
    let (action, subject) = (&record.action, &record.subject);
    format!("{time}  {index}  {actor}  {action} {subject}{after}").replace(['\n', '\r'], " ")
}

fn table(list: &api::AuditList) -> String {
    let mut table = TextTable::new(&[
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

fn format_verification(verification: &api::AuditVerification) -> String {
    let number = |index: Option<u64>| index.map_or("-".into(), |index| index.to_string());
    format!(
        "{} records, index {} to {}: {}\nhead {}",
        verification.records,
        number(verification.from_index),
        number(verification.to_index),
        if verification.ok {
            "the chain holds"
        } else {
            "the chain is broken"
        },
        verification.head.as_deref().unwrap_or("-")
    )
}
