//! The end of a fleet, and for which gateway it is meant.

use super::{ApplyTransaction, ClusterState};
use crate::{
    CommandError, CommandOutput, EventKind, FleetName, GatewayKind, NodeState, RecordKey,
    SeriesKey, WindowTier,
};

/// Names that a refusal tells.
const MAX_NAMES_IN_ERROR: usize = 5;

impl ClusterState {
    /// Which gateway the fleet is meant for, if anybody said so.
    pub fn declared_gateway(&self, name: &FleetName) -> Option<GatewayKind> {
        self.fleet_gateways.get(name).copied()
    }
}

impl ApplyTransaction<'_> {
    /// Of a fleet that is there it changes the word alone.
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
        self.mark_changed(RecordKey::FleetGateway(name.clone()));
        Ok(CommandOutput::Done)
    }

    /// Its versions and join tokens go with it. Windows of statistics run out by themselves.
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
        self.mark_changed(RecordKey::Fleet(name.clone()));
        if self.state.fleet_gateways.remove(name).is_some() {
            self.mark_changed(RecordKey::FleetGateway(name.clone()));
        }
        self.remove_rollout_state(name);
        let versions = self.state.versions.remove(name).unwrap_or_default();
        // Each is named once: nothing to look for among thousands.
        for number in versions.keys() {
            self.mark_changed_unique(RecordKey::Version(name.clone(), *number));
            self.remove_history(name, *number);
        }
        self.prune_files();
        let tokens = self.state.join_tokens.values();
        let tokens = tokens.filter(|token| token.fleet == *name);
        for id in tokens.map(|token| token.id).collect::<Vec<_>>() {
            self.state.join_tokens.remove(&id);
            self.mark_changed_unique(RecordKey::JoinToken(id));
        }
        let text = match versions.len() {
            0 => format!("{by} removed fleet {name}, which had no version"),
            1 => format!("{by} removed fleet {name} and its version"),
            count => format!("{by} removed fleet {name} and its {count} versions"),
        };
        self.emit(EventKind::FleetRemoved, text).fleet(name);
        Ok(CommandOutput::Done)
    }

    /// A node that was stopped a moment ago, and keeps its seat, is on its way back.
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

    /// What a fleet has ever counted is kept for as long as there is one. With each tick, because minutes that are folded
    /// after its removal begin a new sum.
    pub(super) fn prune_orphaned_totals(&mut self) {
        let totals = self.state.windows_from(WindowTier::FleetTotal, 0);
        let orphaned = totals.filter(|(key, _)| !self.state.fleets.contains_key(&key.fleet));
        let orphaned: Vec<SeriesKey> = orphaned.map(|(key, _)| key).collect();
        for key in orphaned {
            self.drop_series(key);
        }
    }
}
