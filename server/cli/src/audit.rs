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
    item::{ItemNotFoundError, format_fields},
    output::{OutputFormat, write_to},
    table::TextTable,
    time_range::TimeRangeArgs,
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
    /// Only show records that concern this team
    #[arg(long)]
    team: Option<String>,
    #[command(flatten)]
    range: TimeRangeArgs,
    /// Only show records that contain this text, ignoring case
    #[arg(short, long, value_name = "TEXT")]
    search: Option<String>,
    /// Only show this trail: access has reads of secrets, backups and sign-ins [default: all; for an export without --fleet,
    /// --team, --actor, --action or --search, writes]
    #[arg(long, value_parser = ["writes", "access", "refusals", "all"])]
    trail: Option<String>,
}

impl AuditFilter {
    /// Fails if the filter names an unknown fleet, team, actor or action. Call this when a query returned no records.
    async fn validate(&self, client: &ApiClient) -> anyhow::Result<()> {
        if let Some(team) = &self.team {
            filter_validation::validate_team(client, team).await?;
        }
        let [fleet, actor, action] = [&self.fleet, &self.actor, &self.action].map(Option::as_deref);
        filter_validation::validate_audit_filter(client, fleet, actor, action).await
    }

    /// The API has no filter for teams, so the command applies it to each page.
    fn has_team(&self, record: &api::AuditRecord) -> bool {
        self.team
            .as_ref()
            .is_none_or(|team| record.teams.contains(team))
    }

    fn query_parameters(&self) -> String {
        let [(_, from), (_, to)] = self.range.to_query();
        let parts = [
            ("fleet", &self.fleet),
            ("actor", &self.actor),
            ("action", &self.action),
            ("from", &from),
            ("to", &to),
            ("q", &self.search),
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
    /// Show a record with its request, actor and hashes
    Show {
        /// Index of the record, as shown by `audit list`
        index: u64,
        /// The record's trail; only needed if several trails have this index
        #[arg(long, default_value = "all", value_parser = ["writes", "access", "refusals", "all"])]
        trail: String,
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
        let searching_filter = match &mut self {
            Self::List { filter, .. } => Some(filter),
            Self::Export { filter, .. } if filter.team.is_some() => Some(filter),
            _ => None,
        };
        if let Some(filter) = searching_filter {
            filter.trail.get_or_insert_with(|| "all".into());
        }
        match self {
            Self::List {
                filter,
                limit,
                follow: false,
                watch,
            } => {
                watch
                    .show(output, || async {
                        let response = fetch_newest(client, &filter, limit).await?;
                        if response.records.is_empty() {
                            filter.validate(client).await?;
                        }
                        output.render(&response, table)
                    })
                    .await
            }
            Self::List { filter, limit, .. } => follow(client, &filter, limit, output).await,
            Self::Show { index, trail } => {
                output.print(&find(client, index, trail).await?, format_fields)
            }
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

async fn find(client: &ApiClient, index: u64, trail: String) -> anyhow::Result<api::AuditRecord> {
    // The search finds an index, and also the records that have its digits in a text.
    let filter = AuditFilter {
        search: Some(index.to_string()),
        trail: Some(trail),
        ..AuditFilter::default()
    };
    let mut records = fetch_all(client, &filter).await?;
    records.retain(|record| record.index == index);
    if records.len() > 1 {
        let trails = records
            .iter()
            .map(|record| record.trail.as_deref().unwrap_or("writes"));
        let trails = Vec::from_iter(trails).join(" or ");
        bail!("several trails have a record {index}: add --trail with {trails}");
    }
    let missing = || ItemNotFoundError::new("audit record", index, "audit list").into();
    records.pop().ok_or_else(missing)
}

/// Fetches the newest `limit` matching records.
async fn fetch_newest(
    client: &ApiClient,
    filter: &AuditFilter,
    limit: u32,
) -> anyhow::Result<api::AuditList> {
    let query = filter.query_parameters();
    if filter.team.is_none() {
        return client.get(&format!("/v1/audit?limit={limit}{query}")).await;
    }
    let limit = limit as usize;
    let path = format!("/v1/audit?limit={PAGE_SIZE}{query}");
    let mut list: api::AuditList = client.get(&path).await?;
    list.records.retain(|record| filter.has_team(record));
    while list.records.len() < limit
        && let Some(cursor) = &list.next_cursor
    {
        let page: api::AuditList = client
            .get(&format!("{path}&cursor={}", percent_encode(cursor)))
            .await?;
        list.records.extend(
            page.records
                .into_iter()
                .filter(|record| filter.has_team(record)),
        );
        list.next_cursor = page.next_cursor;
    }
    if list.records.len() > limit {
        list.records.truncate(limit);
        list.next_cursor = list.records.last().map(|record| record.index.to_string());
    }
    Ok(list)
}

/// Fetches all pages of matching records, newest first.
async fn fetch_all(
    client: &ApiClient,
    filter: &AuditFilter,
) -> anyhow::Result<Vec<api::AuditRecord>> {
    let mut records = Vec::new();
    let mut cursor = String::new();
    let query = filter.query_parameters();
    loop {
        let path = format!("/v1/audit?limit={PAGE_SIZE}{query}{cursor}");
        let page: api::AuditList = client.get(&path).await?;
        records.extend(
            page.records
                .into_iter()
                .filter(|record| filter.has_team(record)),
        );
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
    let newest = fetch_newest(client, filter, limit).await?;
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
            if filter.has_team(&record) {
                output.print_item(&record, format_record)?;
            }
            last_index = record.index;
        }
    }
}

fn format_record(record: &api::AuditRecord) -> String {
    let (time, index, actor) = (&record.time, record.index, &record.actor.name);
    let after = record.after.as_ref();
    let after = after.map_or(String::new(), |it| format!(": {it}"));
    let (action, subject) = (&record.action, &record.subject);
    let edits = String::from_iter(record.edits.iter().map(|edit| format!("; {edit}")));
    format!("{time}  {index}  {actor}  {action} {subject}{after}{edits}").replace(['\n', '\r'], " ")
}

fn table(list: &api::AuditList) -> String {
    let mut table = TextTable::new(&[
        "index", "time", "who", "action", "fleet", "what", "before", "after", "from",
    ]);
    let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".into());
    for record in &list.records {
        table.add_row([
            record.index.to_string(),
            record.time.clone(),
            record.actor.name.clone(),
            record.action.clone(),
            text(&record.fleet),
            record.subject.clone(),
            text(&record.before),
            text(&record.after),
            text(&record.actor.address),
        ]);
        for edit in &record.edits {
            table.add_row([
                String::new(),
                String::new(),
                String::new(),
                edit.action.clone(),
                text(&edit.fleet),
                edit.subject.clone(),
                text(&edit.before),
                text(&edit.after),
                String::new(),
            ]);
        }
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::test_support::{mock_manager, parse_args};

    fn page(indexes: &[u64], next_cursor: Option<&str>) -> (&'static str, String) {
        let records = indexes.iter().map(|index| {
            let team = if index % 2 == 0 { "even" } else { "odd" };
            json!({
                "index": index, "time": "t", "action": "publish", "subject": "v1", "request": "", "teams": [team],
                "actor": {"name": "ci", "via": "api"}, "previous_hash": "", "hash": "",
            })
        });
        let page =
            json!({"records": Vec::from_iter(records), "next_cursor": next_cursor, "total": 9});
        ("200 OK", page.to_string())
    }

    #[tokio::test]
    async fn the_records_of_a_team_are_collected_from_several_pages() {
        let pages = vec![page(&[9, 8, 7], Some("7")), page(&[6, 5, 4], Some("4"))];
        let (client, _) = mock_manager(pages).await;
        let filter = parse_args("--team even").expect("flags");
        let list = fetch_newest(&client, &filter, 2).await.expect("records");
        let indexes = Vec::from_iter(list.records.iter().map(|record| record.index));
        assert_eq!(indexes, [8, 6]);
        assert_eq!(list.next_cursor.as_deref(), Some("6"));
    }

    #[tokio::test]
    async fn a_record_is_found_by_its_index_and_not_by_its_text() {
        let (client, _) = mock_manager(vec![page(&[9, 1], None), page(&[9], None)]).await;
        let record = find(&client, 1, "all".into()).await.expect("a record");
        assert_eq!(record.index, 1);
        let error = find(&client, 1, "all".into()).await.expect_err("none");
        assert!(error.is::<ItemNotFoundError>(), "{error}");
    }
}
