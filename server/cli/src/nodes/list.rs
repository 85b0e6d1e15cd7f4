//! `nodes list`: filters the nodes and prints them as a table.

use std::collections::BTreeSet;

use krakend_api as api;
use krakend_format as format;

use super::labels::{self, LabelSelector};
use crate::{
    api_path::percent_encode,
    client::ApiClient,
    fleet_lookup, former_nodes,
    node_lookup::fetch_pages,
    output::OutputFormat,
    table::{HighlightColour, TableCell, TextTable},
    tables::{or_dash, or_no_data, plural, variant_name},
    watch::WatchArgs,
};

#[derive(clap::Args)]
pub struct NodeListArgs {
    /// Only list nodes of this fleet
    #[arg(long)]
    fleet: Option<String>,
    /// Only list nodes in this state
    #[arg(long, value_parser = ["active", "unreachable", "down", "removed"])]
    state: Option<String>,
    /// Only list nodes whose name, id, gateway address or labels contain this text
    #[arg(short = 'q', long, value_name = "TEXT")]
    search: Option<String>,
    /// Only list nodes with this label, for example zone=ams, or zone for any value; if repeated, nodes must have all the labels
    #[arg(long, value_name = "KEY[=VALUE]", value_delimiter = ',', value_parser = LabelSelector::parse)]
    label: Vec<LabelSelector>,
    /// Print one table per value of this label, for example zone; json and yaml output remains a single list
    #[arg(long, value_name = "KEY")]
    group_by: Option<String>,
    #[command(flatten)]
    watch: WatchArgs,
}

impl NodeListArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let list = || async { output.render(&self.fetch(client).await?, |list| self.render(list)) };
        self.watch.show(output, list).await
    }

    async fn fetch(&self, client: &ApiClient) -> anyhow::Result<api::NodeList> {
        let query = self
            .search
            .as_ref()
            .map(|it| format!("&q={}", percent_encode(it)));
        let query = query.unwrap_or_default();
        let in_fleet = |fleet: &String| self.fleet.as_ref().is_none_or(|it| it == fleet);
        let api::NodeList {
            mut nodes,
            mut seatless,
            ..
        } = fetch_pages(client, &query).await?;
        let wants_active = self.state.as_ref().is_none_or(|state| state == "active");
        seatless.retain(|node| wants_active && self.label.is_empty() && in_fleet(&node.fleet));
        if let Some(key) = self.group_by.as_ref().filter(|_| !nodes.is_empty()) {
            labels::ensure_key_exists(&nodes, key)?;
        }
        nodes.sort_by(|a, b| (&a.fleet, &a.name).cmp(&(&b.fleet, &b.name)));
        nodes.retain(|node| {
            let in_state = self
                .state
                .as_ref()
                .is_none_or(|it| *it == variant_name(node.state));
            in_fleet(&node.fleet) && in_state && self.label.iter().all(|it| it.matches(node))
        });
        // The labels of former nodes are not retained, so a label filter excludes those nodes.
        let mut former = match self.state.as_deref() {
            Some("removed") if self.label.is_empty() => {
                former_nodes::fetch_all(client, &query).await?
            }
            _ => Vec::new(),
        };
        former.retain(|node| in_fleet(&node.fleet));
        if let Some(fleet) = self.fleet.as_ref().filter(|_| nodes.is_empty()) {
            fleet_lookup::ensure_fleet_exists(client, fleet).await?;
        }
        Ok(api::NodeList {
            nodes,
            next_cursor: None,
            former,
            seatless,
        })
    }

    fn render(&self, list: &api::NodeList) -> String {
        let filters = [&self.fleet, &self.state, &self.search];
        let is_filtered = filters.iter().any(|it| it.is_some()) || !self.label.is_empty();
        match &self.group_by {
            _ if is_filtered && is_empty(list) => "no nodes match; `nodes` lists them all".into(),
            Some(key) if !list.nodes.is_empty() => format_grouped(list, key),
            _ => table(list),
        }
    }
}

fn is_empty(list: &api::NodeList) -> bool {
    list.nodes.is_empty() && list.former.is_empty() && list.seatless.is_empty()
}

fn format_grouped(list: &api::NodeList, key: &str) -> String {
    let groups = labels::group_by(&list.nodes, key)
        .into_iter()
        .map(|(title, nodes)| {
            let active = nodes.iter().filter(|it| it.state == api::NodeState::Active);
            let (active, all) = (active.count(), plural(nodes.len() as u32, "node"));
            let table = table(&api::NodeList {
                nodes,
                ..api::NodeList::default()
            });
            format!("{title}: {active} of {all} active\n{table}")
        });
    let mut groups = Vec::from_iter(groups);
    if !list.seatless.is_empty() {
        let table = table(&api::NodeList {
            seatless: list.seatless.clone(),
            ..api::NodeList::default()
        });
        groups.push(format!("without a seat, so labels are unknown\n{table}"));
    }
    groups.join("\n\n")
}

/// Returns the table cell for a node's state, with conditions such as draining or drift.
fn state_cell(node: &api::Node) -> TableCell {
    let mut words = vec![variant_name(node.state)];
    let is_live = matches!(
        node.state,
        api::NodeState::Active | api::NodeState::Unreachable
    );
    let notes = [
        (node.draining_since.is_some() && is_live, "draining"),
        (node.ready == Some(false), "not ready"),
        (node.refusal.is_some() && is_live, "refuses"),
        (node.cut_off_until.is_some(), "no contact"),
        (node.drift.is_some(), "drift"),
        (node.gossip_blocked_since.is_some(), "gossip blocked"),
        (node.free_version_since.is_some(), "free version"),
        (node.duplicate_since.is_some(), "duplicate id"),
    ];
    words.extend(notes.iter().filter(|it| it.0).map(|it| it.1.to_owned()));
    words.extend(node.conditions.iter().map(api::NodeCondition::label));
    let highlight = match node.state {
        api::NodeState::Active if words.len() == 1 => Some(HighlightColour::Good),
        api::NodeState::Active | api::NodeState::Unreachable => Some(HighlightColour::Warning),
        api::NodeState::Down => Some(HighlightColour::Bad),
        api::NodeState::Removed => None,
    };
    TableCell::highlighted(words.join(", "), highlight)
}

/// A real KrakenD is shown with its release, which differs from node to node during an upgrade.
fn format_gateway(node: &api::Node) -> String {
    match node.gateway {
        api::GatewayKind::Krakend => {
            format!("{} {}", variant_name(node.gateway), node.gateway_version)
        }
        api::GatewayKind::Embedded => variant_name(node.gateway),
    }
}

pub fn table(list: &api::NodeList) -> String {
    /// The labels go before the last columns, which a narrow terminal drops first.
    const LABELS_COLUMN: usize = 7;
    if is_empty(list) {
        return "no nodes yet; create a join token with `token create-join`".into();
    }
    let has_labels = list.nodes.iter().any(|it| !it.labels.is_empty());
    let mut header = vec![
        "name", "state", "fleet", "version", "desired", "req/s", "p99 ms", "gateway", "program",
        "address", "id",
    ];
    if has_labels {
        header.insert(LABELS_COLUMN, "labels");
    }
    let mut table = TextTable::new(&header);
    let waiting = BTreeSet::from_iter(list.seatless.iter().map(|node| &node.id));
    for node in list.nodes.iter().filter(|node| !waiting.contains(&node.id)) {
        let mut row: Vec<TableCell> = vec![
            node.name.as_str().into(),
            state_cell(node),
            node.fleet.as_str().into(),
            or_dash(node.applied_version).into(),
            or_dash(node.desired_version).into(),
            or_no_data(node.requests_per_s, format::rate).into(),
            or_no_data(node.latency_p99_ms, format::latency_ms).into(),
            format_gateway(node).into(),
            node.version.as_str().into(),
            node.gateway_address.as_str().into(),
            format!("krakend_{}", node.id).into(),
        ];
        if has_labels {
            row.insert(LABELS_COLUMN, or_dash(labels::format_labels(node)).into());
        }
        table.add_row(row);
    }
    for node in &list.seatless {
        let state = match node.refusal {
            _ if node.silent => "no seat, no contact",
            Some(_) => "no seat, refuses",
            None => "no seat",
        };
        let mut row: Vec<TableCell> = vec![
            node.name.as_str().into(),
            TableCell::highlighted(state.to_owned(), Some(HighlightColour::Warning)),
            node.fleet.as_str().into(),
            or_dash(node.applied_version).into(),
        ];
        row.resize_with(header.len() - 1, || "-".into());
        row.push(format!("krakend_{}", node.id).into());
        table.add_row(row);
    }
    for node in &list.former {
        let id = format!("krakend_{}", node.id);
        let mut row = vec![node.name.as_str(), "removed", node.fleet.as_str()];
        row.resize(header.len() - 1, "-");
        row.push(&id);
        table.add_row(row);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support;

    #[test]
    fn labels_have_a_column_only_where_some_node_has_any() {
        let mut list = api::NodeList {
            nodes: vec![
                test_support::node("a", "a", "active"),
                test_support::node("b", "b", "down"),
            ],
            ..api::NodeList::default()
        };
        assert!(!table(&list).contains("LABELS"));
        for (key, value) in [("zone", "ams"), ("rack", "2")] {
            list.nodes[1].labels.insert(key.into(), value.into());
        }
        let text = table(&list);
        assert!(text.contains("LABELS") && text.contains("rack=2,zone=ams"));
        assert!(format_grouped(&list, "zone").starts_with("zone=ams: 0 of 1 node active\n"));
    }
}
