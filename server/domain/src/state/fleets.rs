//! The end of a fleet, and for which gateway it is meant.

use super::{ClusterState, Transaction};
use crate::{
    Applied, EventKind, FleetName, GatewayKind, NodeState, RecordKey, Rejected, SeriesKey, Tier,
};

/// Names that a refusal tells.
const NAMED: usize = 5;

impl ClusterState {
    /// Which gateway the fleet is meant for, if anybody said so.
    pub fn declared_gateway(&self, name: &FleetName) -> Option<GatewayKind> {
        self.fleet_gateways.get(name).copied()
    }
}

impl Transaction<'_> {
    /// Of a fleet that is there it changes the word alone.
    pub(super) fn apply_declare_fleet(
        &mut self,
        name: &FleetName,
        gateway: GatewayKind,
        by: &str,
    ) -> Result<Applied, Rejected> {
        let created = self.apply_create_fleet(name, by)?;
        if self.state.declared_gateway(name) == Some(gateway) {
            return Ok(created);
        }
        self.state.fleet_gateways.insert(name.clone(), gateway);
        self.changed(RecordKey::FleetGateway(name.clone()));
        Ok(Applied::Done)
    }

    /// Its versions and join tokens go with it. Windows of statistics run out by themselves.
    pub(super) fn apply_remove_fleet(
        &mut self,
        name: &FleetName,
        by: &str,
    ) -> Result<Applied, Rejected> {
        if !self.state.fleets.contains_key(name) {
            return Err(Rejected::NoSuchFleet(name.clone()));
        }
        if *name == FleetName::default_fleet() {
            return Err(Rejected::DefaultFleet);
        }
        self.has_no_nodes(name)?;
        self.state.fleets.remove(name);
        self.changed(RecordKey::Fleet(name.clone()));
        if self.state.fleet_gateways.remove(name).is_some() {
            self.changed(RecordKey::FleetGateway(name.clone()));
        }
        self.forget_rollouts(name);
        let versions = self.state.versions.remove(name).unwrap_or_default();
        // Each is named once: nothing to look for among thousands.
        for number in versions.keys() {
            self.changed_once(RecordKey::Version(name.clone(), *number));
            self.forget_history(name, *number);
        }
        self.forget_files();
        let tokens = self.state.join_tokens.values();
        let tokens = tokens.filter(|token| token.fleet == *name);
        for id in tokens.map(|token| token.id).collect::<Vec<_>>() {
            self.state.join_tokens.remove(&id);
            self.changed_once(RecordKey::JoinToken(id));
        }
        let text = match versions.len() {
            0 => format!("{by} removed fleet {name}, which had no version"),
            1 => format!("{by} removed fleet {name} and its version"),
            count => format!("{by} removed fleet {name} and its {count} versions"),
        };
        self.event(EventKind::FleetRemoved, text).fleet(name);
        Ok(Applied::Done)
    }

    /// A node that was stopped a moment ago, and keeps its seat, is on its way back.
    fn has_no_nodes(&self, name: &FleetName) -> Result<(), Rejected> {
        let now = self.state.decision_time(self.now);
        let nodes = self.state.nodes_of(name);
        let nodes = nodes.filter(|it| it.state != NodeState::Removed || it.seat.is_taken(now));
        let mut nodes: Vec<_> = nodes.map(|node| node.name.clone()).collect();
        if nodes.is_empty() {
            return Ok(());
        }
        let total = nodes.len() as u32;
        nodes.sort();
        nodes.truncate(NAMED);
        Err(Rejected::FleetInUse { nodes, total })
    }

    /// What a fleet has ever counted is kept for as long as there is one. With each tick, because minutes that are folded
    /// after its removal begin a new sum.
    pub(super) fn forget_totals(&mut self) {
        let totals = self.state.windows_from(Tier::FleetTotal, 0);
        let over = totals.filter(|(key, _)| !self.state.fleets.contains_key(&key.fleet));
        let over: Vec<SeriesKey> = over.map(|(key, _)| key).collect();
        for key in over {
            self.drop_series(key);
        }
    }
}
