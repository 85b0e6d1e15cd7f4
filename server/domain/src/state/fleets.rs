//! Removes fleets, and declares which gateway kind a fleet runs.

use super::{ApplyTransaction, ClusterState};
use crate::{
    CommandError, CommandOutput, EventKind, FleetName, GatewayKind, NodeState, TieredWindowKey,
    WindowTier,
};

/// Maximum number of node names that a `FleetInUse` error lists.
const MAX_NAMES_IN_ERROR: usize = 5;

impl ClusterState {
    /// The gateway kind that was declared for the fleet, if any.
    pub fn declared_gateway(&self, name: &FleetName) -> Option<GatewayKind> {
        self.fleet_gateways.get(name).copied()
    }
}

impl ApplyTransaction<'_> {
    /// Creates the fleet if necessary. For an existing fleet, only the declared gateway changes.
    pub(super) fn apply_declare_fleet(
        &mut self,
        name: &FleetName,
        gateway: GatewayKind,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let created = self.apply_create_fleet(name, by)?;
        if self.state.declared_gateway(name) == Some(gateway) {
            return Ok(created);
        }
        self.state.fleet_gateways.insert(name.clone(), gateway);
        Ok(CommandOutput::Done)
    }

    /// Removes a fleet with its versions and join tokens. Its statistics windows are left to expire.
    pub(super) fn apply_remove_fleet(
        &mut self,
        name: &FleetName,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        if !self.state.fleets.contains_key(name) {
            return Err(CommandError::NoSuchFleet(name.clone()));
        }
        if *name == FleetName::default_fleet() {
            return Err(CommandError::DefaultFleet);
        }
        self.ensure_no_nodes(name)?;
        self.state.fleets.remove(name);
        self.state.fleet_gateways.remove(name);
        self.remove_rollout_state(name);
        self.clear_access_list(name);
        self.state
            .objectives
            .remove_where(|(fleet, _), _| fleet == name);
        self.remove_teams(name);
        self.end_rights_in_missing_fleets();
        self.remove_promotion_state(name);
        self.remove_catalog(name);
        self.remove_key_usage(name);
        let version_count = self.state.versions(name).count();
        self.state.versions.remove_fleet(name);
        self.prune_files();
        self.prune_input_usage();
        self.prune_side_records();
        self.state
            .join_tokens
            .remove_where(|_, token| token.fleet == *name);
        let text = match version_count {
            0 => format!("{by} removed fleet {name}, which had no version"),
            1 => format!("{by} removed fleet {name} and its version"),
            count => format!("{by} removed fleet {name} and its {count} versions"),
        };
        self.emit(EventKind::FleetRemoved, text).fleet(name);
        Ok(CommandOutput::Done)
    }

    /// Fails if the fleet has nodes. A recently stopped node whose seat is reserved counts too, because it is expected to return.
    fn ensure_no_nodes(&self, name: &FleetName) -> Result<(), CommandError> {
        let now = self.state.decision_time(self.now);
        let nodes = self.state.nodes_of(name);
        let nodes = nodes.filter(|it| it.state != NodeState::Removed || it.seat.is_taken(now));
        let mut nodes: Vec<_> = nodes.map(|node| node.name.clone()).collect();
        if nodes.is_empty() {
            return Ok(());
        }
        let total = nodes.len() as u32;
        nodes.sort();
        nodes.truncate(MAX_NAMES_IN_ERROR);
        Err(CommandError::FleetInUse { nodes, total })
    }

    /// Drops the all-time statistics totals of fleets that no longer exist. Runs on every tick, because minutes that are rolled
    /// up after a fleet's removal recreate its total.
    pub(super) fn prune_orphaned_totals(&mut self) {
        let totals = self.state.windows_from(WindowTier::FleetTotal, 0);
        let orphaned = totals.filter(|(key, _)| !self.state.fleets.contains_key(&key.fleet));
        let orphaned: Vec<TieredWindowKey> = orphaned.map(|(key, _)| key).collect();
        for key in orphaned {
            self.drop_series(key);
        }
    }
}
