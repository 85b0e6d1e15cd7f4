//! `rollout` without a subcommand: shows each node's progress.

use krakend_api as api;

use super::{
    describe, details,
    lookup::find,
    progress::{VersionProgress, count_live_nodes, progress_line, version_progress},
};
use crate::{
    client::ApiClient,
    fleet_lookup::{all_fleets, ensure_fleet_listed},
    node_lookup,
    output::OutputFormat,
    table::{HighlightColour, TableCell, TextTable},
    tables,
    watch::WatchArgs,
};

#[derive(clap::Args)]
pub struct RolloutProgressArgs {
    /// Only show this fleet
    #[arg(long)]
    fleet: Option<String>,
    #[command(flatten)]
    watch: WatchArgs,
}

#[derive(serde::Serialize)]
struct FleetRolloutView {
    #[serde(flatten)]
    rollout: VersionProgress,
    by_node: Vec<NodeRolloutView>,
    staged: Option<api::StagedRollout>,
}

#[derive(serde::Serialize)]
struct NodeRolloutView {
    node: String,
    state: String,
    applied_version: Option<u64>,
    desired_version: Option<u64>,
    applied_at: Option<String>,
    refusal: Option<String>,
}

impl RolloutProgressArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let fleet_filter = self.fleet;
        self.watch
            .show(output, || async {
                let fleets = all_fleets(client, "").await?;
                if let Some(fleet_filter) = &fleet_filter {
                    ensure_fleet_listed(&fleets, fleet_filter)?;
                }
                let nodes = node_lookup::fetch_all(client).await?;
                let fleets = fleets.fleets.iter();
                let chosen =
                    fleets.filter(|it| fleet_filter.as_ref().is_none_or(|name| *name == it.name));
                let mut rollouts = Vec::new();
                for fleet in chosen {
                    let staged = match &fleet.rollout {
                        Some(it) => Some(find(client, &fleet.name, Some(it.id)).await?),
                        None => None,
                    };
                    rollouts.push(build_view(fleet, &nodes, staged));
                }
                output.render(&rollouts, |rollouts| {
                    let texts = rollouts.iter().map(format_view);
                    texts.collect::<Vec<_>>().join("\n\n")
                })
            })
            .await
    }
}

fn build_view(
    fleet: &api::Fleet,
    nodes: &[api::Node],
    staged: Option<api::StagedRollout>,
) -> FleetRolloutView {
    let live_nodes = nodes.iter().filter(|node| {
        let is_live = matches!(
            node.state,
            api::NodeState::Active | api::NodeState::Unreachable
        );
        node.fleet == fleet.name && is_live
    });
    let by_node = live_nodes.map(|node| NodeRolloutView {
        node: node.name.clone(),
        state: tables::variant_name(node.state),
        applied_version: node.applied_version,
        desired_version: node.desired_version,
        applied_at: node.applied_at.clone(),
        refusal: node.refusal.clone(),
    });
    FleetRolloutView {
        by_node: by_node.collect(),
        rollout: version_progress(fleet, count_live_nodes(fleet, nodes)),
        staged,
    }
}

fn format_view(fleet: &FleetRolloutView) -> String {
    let line = progress_line(&fleet.rollout);
    let nodes = (!fleet.by_node.is_empty()).then(|| table(&fleet.by_node));
    let Some(staged) = &fleet.staged else {
        return nodes.map_or(line.clone(), |nodes| format!("{line}\n{nodes}"));
    };
    let (name, rollout) = (&fleet.rollout.fleet, &staged.summary);
    let heading = describe::with_advice(
        format!("{name}: {}", describe::status_line(rollout)),
        rollout,
    );
    let parts = [
        Some(heading),
        nodes,
        details::batch_table(staged),
        details::format_comparison(staged),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
}

fn table(nodes: &[NodeRolloutView]) -> String {
    let mut table = TextTable::new(&["node", "state", "applied", "desired", "at", "says"]);
    for node in nodes {
        let applied = node.applied_version == node.desired_version;
        let highlight = match (applied, &node.refusal) {
            (true, _) => HighlightColour::Good,
            (false, Some(_)) => HighlightColour::Bad,
            (false, None) => HighlightColour::Warning,
        };
        table.add_row::<TableCell>([
            node.node.as_str().into(),
            node.state.as_str().into(),
            TableCell::highlighted(tables::or_dash(node.applied_version), Some(highlight)),
            tables::or_dash(node.desired_version).into(),
            tables::or_dash(node.applied_at.clone()).into(),
            node.refusal
                .clone()
                .filter(|_| !applied)
                .unwrap_or_default()
                .into(),
        ]);
    }
    table.to_string()
}
