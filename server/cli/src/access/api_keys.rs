//! `api-keys`: manages the keys with which clients use a fleet's endpoints.

use std::path::PathBuf;

use krakend_api as api;
use krakend_settings::{parse_duration, parse_list};

use super::usage::{ExportArgs, PeriodArgs, ShowArgs};
use super::{ChangeArgs, ListArgs, import};
use crate::{
    api_path::{fleet_path, percent_encode, with_query},
    client::{ApiClient, ApiRequest},
    hint::fleet_flag,
    output::OutputFormat,
    tables::{or_dash, table, variant_name},
};

#[derive(clap::Subcommand)]
pub enum ApiKeysCommand {
    /// List the keys with their requests and last use; their text is never shown
    List(KeyListArgs),
    /// Show a key, its requests by day, and the endpoints that it calls
    Show(ShowArgs),
    /// Write the keys' requests by day as CSV
    Export(ExportArgs),
    /// Replace a key's roles; its holder goes on with the same key
    Update {
        /// Name of the key
        name: String,
        /// All roles that the key is to have, for example gold,reports; "" for none
        #[arg(long, required = true, value_delimiter = ',', value_name = "ROLE")]
        roles: Vec<String>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Create a key and print it; it is shown only once
    Create {
        /// Name of the key's holder or purpose
        name: String,
        /// Roles of the key, for example gold,reports; an endpoint needs one of its own
        #[arg(
            long,
            visible_alias = "role",
            value_delimiter = ',',
            value_name = "ROLE"
        )]
        roles: Vec<String>,
        /// How long the key is valid, for example 90d [default: until revoked]
        #[arg(long, value_name = "TIME", value_parser = super::parse_ttl)]
        ttl: Option<u64>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Replace a key with a new one that has the same name and roles, and print that
    Rotate {
        /// Name of the key
        name: String,
        /// How long the previous key stays valid; 0 revokes it
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_overlap)]
        overlap: u64,
        /// How long the new key is valid [default: as long as the previous one was]
        #[arg(long, value_name = "TIME", value_parser = super::parse_ttl)]
        ttl: Option<u64>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Revoke all keys with a name for good, and close their WebSockets and streams
    Revoke {
        /// Name of the key
        name: String,
        /// Revoke only the key with this id, such as the previous one of a rotation
        #[arg(long, value_name = "NUMBER")]
        id: Option<u64>,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Import existing keys; those that the fleet has already are skipped
    Import {
        /// A KrakenD configuration with auth/api-keys, or a list of {name, key or sha256, roles}, as JSON or YAML, or as a *.csv file with these columns; - for standard input
        file: PathBuf,
        /// How long the keys are valid [default: until revoked]
        #[arg(long, value_name = "TIME", value_parser = super::parse_ttl)]
        ttl: Option<u64>,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

#[derive(clap::Args)]
pub struct KeyListArgs {
    #[command(flatten)]
    list: ListArgs,
    /// Sort by this count of a period, the highest first [default: by name]
    #[arg(long, value_parser = ["requests", "errors", "rejections"])]
    order: Option<String>,
    #[command(flatten)]
    period: PeriodArgs,
    /// Show at most this many
    #[arg(long, value_name = "NUMBER")]
    limit: Option<usize>,
}

impl KeyListArgs {
    async fn run(mut self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        if let Some(suffix) = self.list.search.as_deref().and_then(suffix_of_key) {
            self.list.search = Some(suffix.into());
        }
        let mut query = self.period.to_query();
        query.push(("order", self.order));
        let limit = self.limit.unwrap_or(usize::MAX);
        let mut list: api::ApiKeyList = self
            .list
            .fetch_page(client, "/api-keys", &query, None)
            .await?;
        while list.api_keys.len() < limit
            && let Some(cursor) = list.next_cursor.take()
        {
            let page: api::ApiKeyList = self
                .list
                .fetch_page(client, "/api-keys", &query, Some(cursor))
                .await?;
            list.api_keys.extend(page.api_keys);
            list.next_cursor = page.next_cursor;
        }
        list.api_keys.truncate(limit);
        list.next_cursor = None;
        output.print(&list, |list| format_list(list, &self.list.fleet))
    }
}

/// The last characters of a generated key, which are all that a manager knows of its text.
fn suffix_of_key(text: &str) -> Option<&str> {
    let secret = text.trim().strip_prefix("kcmk_")?;
    secret.get(secret.len().checked_sub(4)?..)
}

fn parse_overlap(text: &str) -> Result<u64, String> {
    match text.trim() {
        "0" | "0s" | "0m" | "0h" | "0d" => Ok(0),
        text => parse_duration(text).map_err(|error| error.to_string()),
    }
}

impl ApiKeysCommand {
    pub fn changed_fleet(&self) -> Option<&str> {
        match self {
            Self::List(_) | Self::Show(_) | Self::Export(_) => None,
            Self::Create { change, .. }
            | Self::Update { change, .. }
            | Self::Rotate { change, .. }
            | Self::Revoke { change, .. }
            | Self::Import { change, .. } => Some(&change.fleet),
        }
    }

    fn key_name(&self) -> Option<&str> {
        match self {
            Self::Revoke { name, .. } | Self::Rotate { name, .. } | Self::Update { name, .. } => {
                Some(name)
            }
            Self::Show(show) => Some(&show.name),
            Self::Export(export) => export.name.as_deref(),
            Self::List(_) | Self::Create { .. } | Self::Import { .. } => None,
        }
    }

    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        if let Some(suffix) = self.key_name().and_then(suffix_of_key) {
            anyhow::bail!(
                "this is the key itself, not its name: find the name with `api-keys list --search {suffix}`"
            );
        }
        let (new, change): (api::NewApiKey, _) = match self {
            Self::List(list) => return list.run(client, output).await,
            Self::Show(show) => return show.run(client, output).await,
            Self::Export(export) => return export.run(client).await,
            Self::Update {
                name,
                roles,
                change,
            } => {
                return set_roles(client, output, &name, parse_list(&roles), &change).await;
            }
            Self::Revoke { name, id, change } => {
                let path = with_query(
                    &format!("/api-keys/{}", percent_encode(&name)),
                    &[("id", id.map(|it| it.to_string()))],
                );
                let revoked = change.delete(client, &path).await?;
                let text = format!("revoked the API key {name} of fleet {}", change.fleet);
                return change
                    .finish((client, output), &revoked, revoked.revision, text)
                    .await;
            }
            Self::Import { file, ttl, change } => {
                return import::run(client, output, &file, ttl, &change).await;
            }
            Self::Create {
                name,
                roles,
                ttl,
                change,
            } => {
                let request = api::ApiKeyRequest {
                    name,
                    roles: parse_list(&roles),
                    ttl_s: ttl,
                };
                (change.post(client, "/api-keys", &request).await?, change)
            }
            Self::Rotate {
                name,
                overlap,
                ttl,
                change,
            } => {
                let request = api::ApiKeyRotationRequest {
                    overlap_s: Some(overlap),
                    ttl_s: ttl,
                };
                let path = format!("/api-keys/{}/rotate", percent_encode(&name));
                (change.post(client, &path, &request).await?, change)
            }
        };
        if let Some(expires_at) = &new.api_key.expires_at {
            krakend_log::print_stderr!("the key expires at {expires_at}");
        }
        print_warnings(&new.warnings, output);
        krakend_settings::restrict_stdout_permissions();
        change
            .finish((client, output), &new, new.revision, new.key.clone())
            .await
    }
}

fn print_warnings(warnings: &[String], output: OutputFormat) {
    if output == OutputFormat::Table {
        for warning in warnings {
            krakend_log::print_stderr!("warning: {warning}");
        }
    }
}

async fn set_roles(
    client: &ApiClient,
    output: OutputFormat,
    name: &str,
    roles: Vec<String>,
    change: &ChangeArgs,
) -> anyhow::Result<()> {
    let text = format!(
        "the API key {name} of fleet {} has the roles [{}]",
        change.fleet,
        roles.join(", ")
    );
    let path = fleet_path(
        &change.fleet,
        &format!("/api-keys/{}/roles", percent_encode(name)),
    );
    let request = ApiRequest {
        method: http::Method::PUT,
        ..ApiRequest::post(
            path,
            &serde_json::to_value(api::ApiKeyRolesRequest { roles })?,
        )
    };
    let changed: api::AccessRevision = change.send(client, request).await?;
    print_warnings(&changed.warnings, output);
    change
        .finish((client, output), &changed, changed.revision, text)
        .await
}

fn format_list(list: &api::ApiKeyList, fleet: &str) -> String {
    if list.api_keys.is_empty() {
        return format!(
            "no such API keys in fleet {fleet}: create one with `api-keys create NAME --roles ROLE{}`",
            fleet_flag(fleet)
        );
    }
    if let Some(since) = &list.recent_since {
        let mut notes = vec![format!("The counts begin at {since}.")];
        notes.extend(list.restored_at.as_deref().map(api::describe_usage_gap));
        return format!("{}\n\n{}", format_load(&list.api_keys), notes.join("\n"));
    }
    let mut table = table(&[
        "name",
        "id",
        "ends with",
        "roles",
        "status",
        "expires",
        "requests",
        "errors",
        "last use",
    ]);
    for it in &list.api_keys {
        table.add_row([
            it.name.clone(),
            it.id.to_string(),
            or_dash(it.suffix.as_ref()),
            or_dash(Some(it.roles.join(",")).filter(|it| !it.is_empty())),
            variant_name(it.status) + if it.recovered { " (recovered)" } else { "" },
            or_dash(it.expires_at.as_ref()),
            it.requests.to_string(),
            it.errors.to_string(),
            or_dash(it.last_used_at.as_ref()),
        ]);
    }
    table.to_string()
}

fn format_load(keys: &[api::ApiKey]) -> String {
    let mut table = table(&[
        "name",
        "roles",
        "status",
        "requests",
        "errors",
        "rejections",
        "last use",
    ]);
    for key in keys {
        table.add_row([
            key.name.clone(),
            or_dash(Some(key.roles.join(",")).filter(|roles| !roles.is_empty())),
            variant_name(key.status),
            or_dash(key.recent.map(|counts| counts.requests)),
            or_dash(key.recent.map(|counts| counts.errors)),
            or_dash(key.recent.map(|counts| counts.rejections)),
            or_dash(key.last_used_at.as_ref()),
        ]);
    }
    table.to_string()
}
