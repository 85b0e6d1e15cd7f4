//! Fetches nodes, and resolves a name, id or id prefix to one node.

use anyhow::bail;
use krakend_api as api;

use super::{api_path::percent_encode, client::ApiClient, hint::hint, tables::variant_name};

const PAGE_SIZE: usize = 1_000;

/// Fetches all pages of nodes.
pub async fn fetch_all(client: &ApiClient) -> anyhow::Result<Vec<api::Node>> {
    fetch_pages(client, "").await
}

/// Like [`fetch_all`], but reads the manager's local state, which works without a leader.
pub async fn fetch_all_stale(client: &ApiClient) -> anyhow::Result<Vec<api::Node>> {
    fetch_pages(client, "&consistency=stale").await
}

pub async fn fetch_pages(client: &ApiClient, extra_query: &str) -> anyhow::Result<Vec<api::Node>> {
    let mut nodes = Vec::new();
    let mut cursor = String::new();
    loop {
        let page: api::NodeList = client
            .get(&format!("/v1/nodes?limit={PAGE_SIZE}{extra_query}{cursor}"))
            .await?;
        nodes.extend(page.nodes);
        match page.next_cursor {
            Some(next) => cursor = format!("&cursor={}", percent_encode(&next)),
            None => return Ok(nodes),
        }
    }
}

/// Finds a node by name, id or id prefix.
pub async fn find(client: &ApiClient, name_or_id: &str) -> anyhow::Result<api::Node> {
    resolve(fetch_all(client).await?, name_or_id)
}

pub fn resolve(mut nodes: Vec<api::Node>, name_or_id: &str) -> anyhow::Result<api::Node> {
    let bare_id = name_or_id.strip_prefix("krakend_").unwrap_or(name_or_id);
    let matches_exactly = |node: &api::Node| node.id == bare_id || node.name == name_or_id;
    let matches_prefix = |node: &api::Node| bare_id.len() >= 4 && node.id.starts_with(bare_id);
    let mut found: Vec<_> = (0..nodes.len())
        .filter(|index| matches_exactly(&nodes[*index]))
        .collect();
    if found.is_empty() {
        found = (0..nodes.len())
            .filter(|index| matches_prefix(&nodes[*index]))
            .collect();
    }
    // A reinstalled machine has a new id under its old name, so prefer the node that is alive.
    let liveness_rank = |index: &usize| match nodes[*index].state {
        api::NodeState::Active => 0,
        api::NodeState::Unreachable => 1,
        api::NodeState::Down => 2,
        api::NodeState::Removed => 3,
    };
    let best_rank = found.iter().map(liveness_rank).min();
    found.retain(|index| Some(liveness_rank(index)) == best_rank);
    match found.as_slice() {
        [one] => Ok(nodes.swap_remove(*one)),
        [] => {
            let names: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
            bail!("there is no node {name_or_id}{}", hint(name_or_id, names))
        }
        several => {
            let lines = several.iter().map(|index| {
                let node = &nodes[*index];
                let (id, state) = (&node.id, variant_name(node.state));
                format!("\n  krakend_{id}  {state}  {}", node.gateway_address)
            });
            bail!(
                "several nodes match {name_or_id}; use an id:{}",
                lines.collect::<String>()
            )
        }
    }
}
