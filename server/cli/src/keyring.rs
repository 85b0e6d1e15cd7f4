//! `keyring …`: lists and rotates the keys that authenticate gossip.

use std::time::{Duration, Instant};

use clap::Subcommand;
use http::Method;
use krakend_api as api;

use super::{
    api_path::percent_encode,
    client::{ApiClient, ApiRequest},
    item::{ItemNotFoundError, format_fields},
    output::OutputFormat,
    watch::WatchArgs,
};

const PATH: &str = "/v1/keyring";

/// The delay before retrying a keyring change that has to wait for nodes.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Subcommand)]
pub enum KeyringCommand {
    /// List the accepted gossip keys, the key in use, and the nodes that do not have the newest keyring yet
    List(WatchArgs),
    /// Show a key's use and origin; the key itself is never shown
    Show {
        /// Key id from `keyring list`, or `initial`
        key: String,
    },
    /// Add a key that all members accept but do not sign with yet
    Install {
        /// Has no effect: every installed key encrypts
        #[arg(long, hide = true)]
        encrypt: bool,
    },
    /// Start signing with a key; waits until every running node has it
    Use {
        /// Key id from `keyring list`, or `initial`
        key: String,
        /// Seconds to wait for nodes
        #[arg(long, value_name = "SECONDS", default_value_t = 30)]
        wait: u64,
    },
    /// Remove a key; waits until every running node signs with the key in use
    Remove {
        /// Key id from `keyring list`, or `initial`
        key: String,
        /// Seconds to wait for nodes
        #[arg(long, value_name = "SECONDS", default_value_t = 30)]
        wait: u64,
    },
}

impl KeyringCommand {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        match self {
            Self::List(watch) => watch.show_path(client, PATH, output, table).await,
            Self::Show { key: id } => {
                let status: api::KeyringStatus = client.get(PATH).await?;
                if let Some(key) = status.keys.iter().find(|key| key.id == id) {
                    return output.print(key, format_fields);
                }
                let ids = status.keys.iter().map(|key| key.id.as_str());
                Err(ItemNotFoundError::new("gossip key", id, "keyring list")
                    .with_known(ids)
                    .into())
            }
            Self::Install { encrypt: _ } => {
                // A manager of release 0.4 encrypts only on request.
                let body = serde_json::to_vec(&serde_json::json!({ "encrypt": true }))?;
                let response = send_with_retry(client, Method::POST, PATH.into(), body, 0).await?;
                output.print(&response, |response| {
                    let id = response["installed"].as_str().unwrap_or_default();
                    format!("installed the gossip key {id}; run `keyring use {id}` to sign with it")
                })
            }
            Self::Use { key, wait } => {
                let path = format!("{PATH}/{}/use", percent_encode(&key));
                let response =
                    send_with_retry(client, Method::POST, path, Vec::new(), wait).await?;
                output.print(&response, |response| {
                    let key = response["in_use"].as_str().unwrap_or_default();
                    format!("gossip is signed with {key}; remove the old key with `keyring remove`")
                })
            }
            Self::Remove { key, wait } => {
                let path = format!("{PATH}/{}", percent_encode(&key));
                let response =
                    send_with_retry(client, Method::DELETE, path, Vec::new(), wait).await?;
                output.print(&response, |response| {
                    let key = response["removed"].as_str().unwrap_or_default();
                    format!("removed the gossip key {key}")
                })
            }
        }
    }
}

/// Sends a keyring change, and retries while it is rejected because nodes have not received the keyring yet. Each attempt has a
/// new idempotency key.
async fn send_with_retry(
    client: &ApiClient,
    method: Method,
    path: String,
    body: Vec<u8>,
    wait_s: u64,
) -> anyhow::Result<serde_json::Value> {
    let deadline = Instant::now() + Duration::from_secs(wait_s);
    loop {
        let request = ApiRequest {
            method: method.clone(),
            path: path.clone(),
            headers: vec![("idempotency-key", uuid::Uuid::new_v4().to_string())],
            body: body.clone(),
            ..ApiRequest::default()
        };
        match client.request(request).await {
            Ok(response) => return Ok(serde_json::from_slice(&response)?),
            Err(error) if Instant::now() < deadline && is_waiting_for_nodes(&error) => {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(error) => return Err(error),
        }
    }
}

fn is_waiting_for_nodes(error: &anyhow::Error) -> bool {
    format!("{error:#}").contains("do not hold the gossip key yet")
}

fn table(status: &api::KeyringStatus) -> String {
    let mut table = super::table::TextTable::new(&["key", "in use", "encrypts", "installed", "by"]);
    for key in &status.keys {
        let mark = |on: bool| if on { "yes" } else { "" };
        table.add_row([
            key.id.as_str(),
            mark(key.in_use),
            mark(key.encrypts),
            key.installed.as_deref().unwrap_or("with the group"),
            key.installed_by.as_deref().unwrap_or(""),
        ]);
    }
    let mut text = table.to_string();
    for key in status.keys.iter().filter(|key| !key.usable) {
        let secret = key.secret.as_deref().unwrap_or_default();
        text += &format!(
            "\n{} derives from the group secret {secret}, which this manager does not hold",
            key.id
        );
    }
    if !status.waiting_for.is_empty() {
        let names = status.waiting_for.join(", ");
        text += &format!("\nstill waiting for {names}");
    }
    text
}
