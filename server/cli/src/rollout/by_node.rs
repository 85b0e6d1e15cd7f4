//! `rollout` alone: how far each node is.

use krakend_api as api;

use super::{find, shown, words};
use crate::{
    Output,
    client::ApiClient,
    members::{all_fleets, is_one_of},
    nodes,
    status::{Rollout, rollout, rollout_line},
    table::{Cell, Paint, Table},
    tables,
    watch::Watch,
};

#[derive(clap::Args)]
pub struct RolloutOf {
    /// Only this fleet
    #[arg(long)]
    fleet: Option<String>,
    #[command(flatten)]
    watch: Watch,
}

#[derive(serde::Serialize)]
struct RolloutShown {
    #[serde(flatten)]
    rollout: Rollout,
    by_node: Vec<NodeShown>,
    staged: Option<api::StagedRollout>,
}

#[derive(serde::Serialize)]
struct NodeShown {
    node: String,
    state: String,
    applied_version: Option<u64>,
    desired_version: Option<u64>,
    applied_at: Option<String>,
    refusal: Option<String>,
}

impl RolloutOf {
    pub async fn run(self, client: &ApiClient, output: Output) -> anyhow::Result<()> {
        let wanted = self.fleet;
        self.watch
            .show(output, || async {
                let fleets = all_fleets(client, "").await?;
                if let Some(wanted) = &wanted {
                    is_one_of(&fleets, wanted)?;
                }
                let nodes = nodes::all(client).await?;
                let fleets = fleets.fleets.iter();
                let chosen =
                    fleets.filter(|it| wanted.as_ref().is_none_or(|name| *name == it.name));
                let mut rollouts = Vec::new();
                for fleet in chosen {
                    let staged = match &fleet.rollout {
                        Some(it) => Some(find(client, &fleet.name, Some(it.id)).await?),
                        None => None,
                    };
                    rollouts.push(rollout_shown(fleet, &nodes, staged));
                }
                output.text(&rollouts, |rollouts| {
                    let texts = rollouts.iter().map(text);
                    texts.collect::<Vec<_>>().join("\n\n")
                })
            })
            .await
    }
}

fn rollout_shown(
    fleet: &api::Fleet,
    nodes: &[api::Node],
    staged: Option<api::StagedRollout>,
) -> RolloutShown {
    let own = nodes.iter().filter(|node| {
        let lives = matches!(
            node.state,
            api::NodeState::Active | api::NodeState::Unreachable
        );
        node.fleet == fleet.name && lives
    });
    let by_node = own.map(|node| NodeShown {
        node: node.name.clone(),
        state: tables::word(node.state),
        applied_version: node.applied_version,
        desired_version: node.desired_version,
        applied_at: node.applied_at.clone(),
        refusal: node.refusal.clone(),
    });
    RolloutShown {
        by_node: by_node.collect(),
        rollout: rollout(fleet, nodes),
        staged,
    }
}

fn text(fleet: &RolloutShown) -> String {
    let line = rollout_line(&fleet.rollout);
    let nodes = (!fleet.by_node.is_empty()).then(|| table(&fleet.by_node));
    let Some(staged) = &fleet.staged else {
        return nodes.map_or(line.clone(), |nodes| format!("{line}\n{nodes}"));
    };
    let (name, rollout) = (&fleet.rollout.fleet, &staged.summary);
    let head = words::with_advice(format!("{name}: {}", words::line(rollout)), rollout);
    let parts = [
        Some(head),
        nodes,
        shown::batches(staged),
        shown::compared(staged),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
}

fn table(nodes: &[NodeShown]) -> String {
    let mut table = Table::new(&["node", "state", "applied", "desired", "at", "says"]);
    for node in nodes {
        let applied = node.applied_version == node.desired_version;
        let paint = match (applied, &node.refusal) {
            (true, _) => Paint::Good,
            (false, Some(_)) => Paint::Bad,
            (false, None) => Paint::Warning,
        };
        table.add_row::<Cell>([
            node.node.as_str().into(),
            node.state.as_str().into(),
            Cell::painted(tables::or_dash(node.applied_version), Some(paint)),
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
