//! Fetches nodes, and resolves a name, id or id prefix to one node.

use anyhow::{anyhow, bail};
use krakend_api as api;

use super::{api_path::percent_encode, client::ApiClient, hint::hint, tables::variant_name};

const PAGE_SIZE: usize = 1_000;
const MIN_ID_PREFIX: usize = 4;

/// A node that a name or id stands for.
pub enum FoundNode {
    Registered(Box<api::Node>),
    Seatless(api::SeatlessNode),
}

/// Fetches all pages of nodes.
pub async fn fetch_all(client: &ApiClient) -> anyhow::Result<Vec<api::Node>> {
    Ok(fetch_pages(client, "").await?.nodes)
}

/// Like [`fetch_all`], but reads the manager's local state, which works without a leader.
pub async fn fetch_all_stale(client: &ApiClient) -> anyhow::Result<Vec<api::Node>> {
    Ok(fetch_pages(client, "&consistency=stale").await?.nodes)
}

pub async fn fetch_pages(client: &ApiClient, extra_query: &str) -> anyhow::Result<api::NodeList> {
    let path = format!("/v1/nodes?limit={PAGE_SIZE}{extra_query}");
    let mut list: api::NodeList = client.get(&path).await?;
    while let Some(cursor) = list.next_cursor {
        let path = format!("{path}&cursor={}", percent_encode(&cursor));
        let page: api::NodeList = client.get(&path).await?;
        list.nodes.extend(page.nodes);
        list.next_cursor = page.next_cursor;
    }
    Ok(list)
}

/// Finds a node by name, id or id prefix, for a command that needs its record.
pub async fn find(client: &ApiClient, name_or_id: &str) -> anyhow::Result<api::Node> {
    resolve_registered(&fetch_pages(client, "").await?, name_or_id)
}

pub fn resolve_registered(list: &api::NodeList, name_or_id: &str) -> anyhow::Result<api::Node> {
    resolve_record(&list.nodes, name_or_id).map_err(|error| {
        match find_seatless(list, name_or_id) {
            Some(node) => anyhow!(
                "{} has no seat, and this command needs one; see `license show`, or run `krakend-node status` on its machine",
                node.name
            ),
            None => error,
        }
    })
}

/// A node that waits for a seat is running, so it takes precedence over the record of a dead one.
pub fn resolve(list: &api::NodeList, name_or_id: &str) -> anyhow::Result<FoundNode> {
    let record = resolve_record(&list.nodes, name_or_id);
    let is_active = record
        .as_ref()
        .is_ok_and(|node| node.state == api::NodeState::Active);
    if !is_active && let Some(node) = find_seatless(list, name_or_id) {
        return Ok(FoundNode::Seatless(node.clone()));
    }
    Ok(FoundNode::Registered(Box::new(record?)))
}

fn find_seatless<'a>(list: &'a api::NodeList, name_or_id: &str) -> Option<&'a api::SeatlessNode> {
    let bare_id = name_or_id.trim_prefix("krakend_");
    list.seatless.iter().find(|node| {
        node.name == name_or_id || (bare_id.len() >= MIN_ID_PREFIX && node.id.starts_with(bare_id))
    })
}

fn resolve_record(nodes: &[api::Node], name_or_id: &str) -> anyhow::Result<api::Node> {
    let bare_id = name_or_id.strip_prefix("krakend_").unwrap_or(name_or_id);
    let matches_exactly = |node: &api::Node| node.id == bare_id || node.name == name_or_id;
    let matches_prefix =
        |node: &api::Node| bare_id.len() >= MIN_ID_PREFIX && node.id.starts_with(bare_id);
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
        [one] => Ok(nodes[*one].clone()),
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
