//! `api-keys`, `revocations` and `limits`: who may use a fleet's gateways, and who is being limited.

pub mod api_keys;
mod import;
mod key_table;
pub mod limits;
pub mod revocations;
mod usage;

use std::time::{Duration, Instant};

use http::Method;
use krakend_api as api;
use krakend_settings::parse_duration;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    api_path::{fleet_path, with_query},
    client::{ApiClient, ApiRequest},
    fleet_lookup::with_fleet_hint,
    output::{ExitCodeError, OutputFormat},
    tables::plural,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_NAMED_NODES: usize = 50;

/// The flags of every change.
#[derive(clap::Args)]
pub struct ChangeArgs {
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
    /// Wait until every node has confirmed the change; otherwise name those that have not, and exit with 1
    #[arg(long)]
    wait: bool,
    /// How long --wait waits
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_duration, requires = "wait")]
    timeout: u64,
}

/// The flags of both lists.
#[derive(clap::Args)]
pub struct ListArgs {
    /// Fleet to use
    #[arg(long, default_value = "default")]
    fleet: String,
    /// Only entries that contain this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Also list those that have ended and are still retained
    #[arg(long)]
    all: bool,
}

/// A change's response, with the outcome of `--wait`.
#[derive(Serialize)]
struct ConfirmedChange<'r, T> {
    #[serde(flatten)]
    response: &'r T,
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<&'r api::AccessStatus>,
}

impl ListArgs {
    async fn fetch_page<L: DeserializeOwned>(
        &self,
        client: &ApiClient,
        resource: &str,
        filters: &[(&str, Option<String>)],
        cursor: Option<String>,
    ) -> anyhow::Result<L> {
        let mut query = vec![
            ("all", Some(self.all.to_string())),
            ("search", self.search.clone()),
            ("cursor", cursor),
        ];
        query.extend_from_slice(filters);
        match client
            .get(&with_query(&fleet_path(&self.fleet, resource), &query))
            .await
        {
            Ok(page) => Ok(page),
            Err(error) => Err(with_fleet_hint(client, error, &self.fleet).await),
        }
    }

    /// Fetches every page. `split` returns a page's entries and its cursor.
    async fn fetch<L: DeserializeOwned, E>(
        &self,
        client: &ApiClient,
        resource: &str,
        split: fn(L) -> (Vec<E>, Option<String>),
    ) -> anyhow::Result<Vec<E>> {
        let (mut entries, mut cursor) = (Vec::new(), None);
        loop {
            let (page, next) = split(self.fetch_page(client, resource, &[], cursor).await?);
            entries.extend(page);
            cursor = next;
            if cursor.is_none() {
                return Ok(entries);
            }
        }
    }
}

impl ChangeArgs {
    async fn post<T: DeserializeOwned>(
        &self,
        client: &ApiClient,
        resource: &str,
        body: &impl Serialize,
    ) -> anyhow::Result<T> {
        let request = ApiRequest::post(
            fleet_path(&self.fleet, resource),
            &serde_json::to_value(body)?,
        );
        self.send(client, request).await
    }

    async fn delete(
        &self,
        client: &ApiClient,
        resource: &str,
    ) -> anyhow::Result<api::AccessRevision> {
        let request = ApiRequest {
            method: Method::DELETE,
            path: fleet_path(&self.fleet, resource),
            ..ApiRequest::default()
        };
        self.send(client, request).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        client: &ApiClient,
        request: ApiRequest,
    ) -> anyhow::Result<T> {
        match client.request(request).await {
            Ok(response) => Ok(serde_json::from_slice(&response)?),
            Err(error) => Err(with_fleet_hint(client, error, &self.fleet).await),
        }
    }

    /// Prints the response even if waiting fails, because a new key is shown only once.
    async fn finish<T: Serialize>(
        &self,
        (client, output): (&ApiClient, OutputFormat),
        response: &T,
        revision: u64,
        text: String,
    ) -> anyhow::Result<()> {
        let status = match self.wait {
            true => self.wait_for_nodes(client, revision).await.map(Some),
            false => Ok(None),
        };
        let nodes = status.as_ref().ok().and_then(Option::as_ref);
        output.print(&ConfirmedChange { response, nodes }, |_| text.clone())?;
        let status = status.map_err(|error| {
            anyhow::anyhow!("the change is stored, but its confirmations are unknown: {error:#}")
        })?;
        match status {
            Some(status) if !status.pending.is_empty() => {
                Err(ExitCodeError::with_code(1, describe_pending(&status)))
            }
            Some(status) => {
                let departed = describe_departed(&status);
                krakend_log::print_stderr!(
                    "confirmed by {}{departed}",
                    plural(status.confirmed, "node")
                );
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// An error is retried, because the leader may be changing.
    async fn wait_for_nodes(
        &self,
        client: &ApiClient,
        revision: u64,
    ) -> anyhow::Result<api::AccessStatus> {
        let started = Instant::now();
        let path = fleet_path(&self.fleet, &format!("/access-status?revision={revision}"));
        loop {
            let status: anyhow::Result<api::AccessStatus> = client.get(&path).await;
            if started.elapsed().as_secs() >= self.timeout
                || status.as_ref().is_ok_and(|it| it.pending.is_empty())
            {
                return status;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn list_nodes(nodes: &[api::AccessPendingNode]) -> String {
    let named = nodes.iter().take(MAX_NAMED_NODES);
    let mut lines: Vec<_> = named
        .map(|it| format!("\n  {} {}", it.node_name, it.reason.description()))
        .collect();
    if let Some(more @ 1..) = nodes.len().checked_sub(MAX_NAMED_NODES) {
        lines.push(format!("\n  and {more} more, which `--output json` lists"));
    }
    lines.concat()
}

fn describe_departed(status: &api::AccessStatus) -> String {
    match list_nodes(&status.departed) {
        nodes if nodes.is_empty() => nodes,
        nodes => format!(
            "\nwarning: these nodes left without the change. If one still runs or starts again, it lacks the change until it reaches a manager:{nodes}"
        ),
    }
}

fn describe_pending(status: &api::AccessStatus) -> String {
    let pending = status.pending.len() as u32;
    format!(
        "the change is stored, but {pending} of {} did not confirm it. A node gets it as soon as it reaches a manager:{}{}",
        plural(pending + status.confirmed, "node"),
        list_nodes(&status.pending),
        describe_departed(status)
    )
}

/// Refuses `3M`, which may mean months: a key or revocation would then end after three minutes.
fn parse_ttl(text: &str) -> Result<u64, String> {
    if text.contains('M') && !text.contains(['h', 'H', 's', 'S']) {
        return Err("M may mean minutes or months: write for example 15m or 90d".into());
    }
    parse_duration(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_that_may_mean_months_is_refused() {
        assert!(parse_ttl("3M").is_err());
        assert_eq!(["3m", "1H30M"].map(parse_ttl), [Ok(180), Ok(5_400)]);
    }
}
