//! Counts how many of a fleet's nodes have applied or refused its version.

use krakend_api as api;
use serde::Serialize;

use crate::tables::plural;

/// The progress of a fleet's live nodes in applying its newest version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct VersionProgress {
    pub fleet: String,
    pub version: Option<u64>,
    pub nodes: u32,
    pub applied: u32,
    pub refused: u32,
}

pub fn is_live(node: &api::Node) -> bool {
    matches!(
        node.state,
        api::NodeState::Active | api::NodeState::Unreachable
    )
}

pub fn count_live_nodes(fleet: &api::Fleet, nodes: &[api::Node]) -> api::LiveNodeCounts {
    let live = nodes
        .iter()
        .filter(|node| node.fleet == fleet.name && is_live(node));
    let live = live.map(|node| api::LiveNode {
        applied_version: node.applied_version,
        refused_version: node.refusal.as_ref().and(node.desired_version),
        is_draining: node.draining_since.is_some(),
    });
    api::LiveNodeCounts::count(fleet, live)
}

pub fn version_progress(fleet: &api::Fleet, counts: api::LiveNodeCounts) -> VersionProgress {
    VersionProgress {
        fleet: fleet.name.clone(),
        version: counts.version,
        nodes: counts.total,
        applied: counts.applied,
        refused: counts.refused,
    }
}

pub fn progress_line(progress: &VersionProgress) -> String {
    let fleet = &progress.fleet;
    let Some(version) = progress.version else {
        return format!(
            "{fleet}: no version yet, {}",
            plural(progress.nodes, "node")
        );
    };
    let pending = progress.nodes - progress.applied - progress.refused;
    let mut line = format!(
        "{fleet}: v{version} on {} of {}",
        progress.applied,
        plural(progress.nodes, "node")
    );
    if pending > 0 {
        line.push_str(&format!(", {pending} pending"));
    }
    if progress.refused > 0 {
        line.push_str(&format!(", {} refuse it", progress.refused));
    }
    line
}
