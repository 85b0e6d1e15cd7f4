//! API types for listing fleets.

use serde::{Deserialize, Serialize};

use crate::{Freeze, GatewayKind, RolloutPhase, RolloutSummary};

/// A named set of nodes that share one configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Fleet {
    pub name: String,
    pub nodes: u32,
    /// Whether it has nodes, or the group still knows of earlier ones.
    #[serde(default)]
    pub has_had_nodes: bool,
    /// Number of the newest version; absent before the first publication.
    pub version: Option<u64>,
    pub digest: Option<String>,
    pub generation: u64,
    /// Which gateway it is meant for, where somebody said so.
    #[serde(default)]
    pub gateway: Option<GatewayKind>,
    /// The gateways that its nodes run, each listed once.
    #[serde(default)]
    pub running_gateways: Vec<GatewayKind>,
    /// The version to go back to: the serving one while the newest is another, else the last that served well and was not rolled back.
    /// Absent while a rollback serves.
    #[serde(default)]
    pub roll_back_to: Option<u64>,
    /// Whether the newest version is known to serve well, so that there is no need to go back.
    #[serde(default)]
    pub serves_well: bool,
    /// The serving version, which nodes get when they join. It is older than `version` during a staged rollout, after one failed,
    /// and while every node refuses the newest.
    #[serde(default)]
    pub completed_version: Option<u64>,
    /// Whether its rollouts are staged, by its own policy or by the default.
    #[serde(default)]
    pub has_policy: bool,
    #[serde(default)]
    pub freeze: Option<Freeze>,
    /// Its newest staged rollout, unless a version went to all nodes at once since.
    #[serde(default)]
    pub rollout: Option<RolloutSummary>,
    /// Absent before release 0.4.
    #[serde(default)]
    pub live_nodes: Option<LiveNodeCounts>,
}

/// Body of `PUT /v1/fleets/{fleet}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct FleetSpec {
    /// The engine that documents are checked for until the fleet has nodes. Without it, the declared one stays.
    pub gateway: Option<GatewayKind>,
}

/// Counts of a fleet's nodes that are active or unreachable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LiveNodeCounts {
    /// The version that they should all serve in the end; absent before the first publication.
    pub version: Option<u64>,
    pub total: u32,
    /// Those that serve it, or a newer one.
    pub applied: u32,
    pub refused: u32,
    pub draining: u32,
}

/// What [`LiveNodeCounts`] needs to know of a node.
#[derive(Clone, Copy, Debug)]
pub struct LiveNode {
    pub applied_version: Option<u64>,
    /// Its desired version, if it refuses that.
    pub refused_version: Option<u64>,
    pub is_draining: bool,
}

impl LiveNodeCounts {
    pub fn count(fleet: &Fleet, nodes: impl Iterator<Item = LiveNode>) -> Self {
        // After a restart of the fleet, its newest version may still be one that failed.
        let version = match &fleet.rollout {
            Some(rollout) if rollout.phase == RolloutPhase::Complete => {
                fleet.completed_version.or(fleet.version)
            }
            _ => fleet.version,
        };
        let mut counts = Self {
            version,
            ..Self::default()
        };
        for node in nodes {
            counts.total += 1;
            counts.draining += u32::from(node.is_draining);
            if version.is_none() {
                continue;
            }
            // An applied version above the fleet's newest comes from another group, whose data was lost, and does not count.
            if (version..=fleet.version).contains(&node.applied_version) {
                counts.applied += 1;
            } else if node.refused_version == version {
                counts.refused += 1;
            }
        }
        counts
    }
}

/// Answer of `GET /v1/fleets`, by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FleetList {
    pub fleets: Vec<Fleet>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}
