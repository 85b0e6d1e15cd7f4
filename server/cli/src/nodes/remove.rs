//! `nodes remove`: removes the named nodes, or all nodes in a given state.

use std::collections::BTreeSet;

use krakend_api as api;

use super::details::removal_message;
use crate::{
    api_path::node_path,
    client::{ApiClient, delete},
    node_lookup::{fetch_pages, resolve_registered},
    output::OutputFormat,
    tables::variant_name,
};

#[derive(clap::Args)]
pub struct RemoveNodesArgs {
    /// Node names, ids or id prefixes
    #[arg(
        required_unless_present = "state",
        conflicts_with = "state",
        value_name = "NODE"
    )]
    nodes: Vec<String>,
    /// Remove all nodes in this state; `removed` frees the seats that stopped nodes still hold
    #[arg(long, value_parser = ["unreachable", "down", "removed"])]
    state: Option<String>,
    /// With --state, only remove nodes of this fleet
    #[arg(long, requires = "state")]
    fleet: Option<String>,
    /// Also revoke the nodes' certificates permanently, for example for a stolen machine. A node that never had a seat must be
    /// given by its full id
    #[arg(long)]
    revoke: bool,
}

impl RemoveNodesArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let known = fetch_pages(client, "").await?;
        if self.revoke {
            return self.revoke(client, known, output).await;
        }
        let nodes = self.select(known)?;
        for node in &nodes {
            delete(client, &node_path(node, "")).await?;
        }
        let names: Vec<_> = nodes.iter().map(|it| it.name.as_str()).collect();
        let text = match &self.state {
            Some(state) if nodes.is_empty() => format!("no node is {state}: nothing was removed"),
            _ => nodes
                .iter()
                .map(removal_message)
                .collect::<Vec<_>>()
                .join("\n"),
        };
        output.print_confirmation("remove-node", &names.join(","), &text)
    }

    async fn revoke(
        mut self,
        client: &ApiClient,
        known: api::NodeList,
        output: OutputFormat,
    ) -> anyhow::Result<()> {
        let is_full_id = |name: &mut String| {
            name.trim_start_matches("krakend_")
                .parse::<uuid::Uuid>()
                .is_ok()
        };
        let ids = self.nodes.extract_if(.., is_full_id);
        let mut targets: Vec<_> = ids.map(|id| (id.clone(), id)).collect();
        targets.extend(self.select(known)?.into_iter().map(|it| (it.id, it.name)));
        for (id, _) in &targets {
            delete(client, &format!("/v1/nodes/{id}?revoke=true")).await?;
        }
        let names: Vec<_> = targets.iter().map(|(_, name)| name.as_str()).collect();
        let text = if names.is_empty() {
            "no node matches: nothing was revoked".to_owned()
        } else {
            format!(
                "revoked {}; if it has a valid join secret or token, it enrols again as a new node",
                names.join(", ")
            )
        };
        output.print_confirmation("remove-node", &names.join(","), &text)
    }

    /// Every name is looked up before any node is removed.
    fn select(&self, mut known: api::NodeList) -> anyhow::Result<Vec<api::Node>> {
        if let Some(state) = &self.state {
            known.nodes.retain(|it| {
                variant_name(it.state) == *state
                    && self.fleet.as_ref().is_none_or(|fleet| *fleet == it.fleet)
            });
            return Ok(known.nodes);
        }
        let named = self
            .nodes
            .iter()
            .map(|name| resolve_registered(&known, name));
        let mut named = named.collect::<anyhow::Result<Vec<_>>>()?;
        let mut seen = BTreeSet::new();
        named.retain(|it| seen.insert(it.id.clone()));
        Ok(named)
    }
}
