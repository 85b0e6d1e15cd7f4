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

pub fn version_progress(fleet: &api::Fleet, nodes: &[api::Node]) -> VersionProgress {
    // After a restart of the fleet, its newest version may still be one that failed.
    let is_settled =
        (fleet.rollout.as_ref()).is_some_and(|it| it.phase == api::RolloutPhase::Complete);
    let version = fleet
        .completed_version
        .filter(|_| is_settled)
        .or(fleet.version);
    let mut progress = VersionProgress {
        fleet: fleet.name.clone(),
        version,
        ..VersionProgress::default()
    };
    for node in nodes
        .iter()
        .filter(|it| it.fleet == fleet.name && is_live(it))
    {
        progress.nodes += 1;
        // An applied version above the fleet's newest comes from another group, whose data was lost, and does not count.
        if version.is_some() && (version..=fleet.version).contains(&node.applied_version) {
            progress.applied += 1;
        } else if node.refusal.is_some() && node.desired_version == version {
            progress.refused += 1;
        }
    }
    progress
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
