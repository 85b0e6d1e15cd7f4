//! Applies the commands for draining, gateway restarts and file drift on individual nodes.

use super::ApplyTransaction;
use crate::{
    ActiveDrain, ClusterState, CommandError, CommandOutput, DrainOrder, EventKind, FileDrift,
    FleetName, NodeId, NodeRecord, NodeState,
};

/// Maximum number of drain orders retained for nodes whose records have been deleted.
pub(super) const MAX_ORPHANED_DRAINS: usize = 4_096;

impl ClusterState {
    /// The latest order to drain or undrain a node, or `None` if there never was one.
    pub fn drain_order(&self, id: NodeId) -> Option<&DrainOrder> {
        self.drains.get(&id)
    }

    /// Log index of the latest drain or undrain order for any node, or 0 if there is none.
    pub fn newest_drain_order(&self) -> u64 {
        let indices = self.drains.values().map(|order| order.index);
        indices.max().unwrap_or(0)
    }

    /// Returns when and by whom the node was drained, if it is drained now.
    pub fn draining(&self, id: NodeId) -> Option<&ActiveDrain> {
        self.drains.get(&id)?.draining.as_ref()
    }

    /// The fleet's active nodes that take traffic.
    pub fn undrained_nodes<'s>(
        &'s self,
        fleet: &'s FleetName,
    ) -> impl Iterator<Item = &'s NodeRecord> {
        self.nodes_of(fleet)
            .filter(|it| it.state == NodeState::Active && self.draining(it.id).is_none())
    }

    /// How a node's gateway file differs from what the node wrote.
    pub fn drift(&self, id: NodeId) -> Option<&FileDrift> {
        self.drifts.get(&id)
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_drain_node(
        &mut self,
        node_id: NodeId,
        draining: bool,
        by: &str,
    ) -> Result<CommandOutput, CommandError> {
        let node = self.require_node(node_id)?;
        if self.state.draining(node_id).is_some() == draining {
            return Ok(CommandOutput::Unchanged);
        }
        let order = DrainOrder {
            index: self.index,
            draining: draining.then(|| ActiveDrain {
                since_ms: self.now,
                by: by.to_owned(),
            }),
        };
        self.state.drains.insert(node_id, order);
        let name = &node.name;
        let (kind, text) = if draining {
            (
                EventKind::NodeDrained,
                format!("{by} drained {name}: it takes no new traffic and keeps its seat"),
            )
        } else {
            (
                EventKind::NodeUndrained,
                self.state.text_for_level(
                    format!("{by} undrained {name}"),
                    format!("{by} let {name} take traffic again"),
                ),
            )
        };
        self.emit(kind, text).node(&node);
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_report_restart(
        &mut self,
        node_id: NodeId,
        by: &str,
        problem: Option<&str>,
    ) -> Result<CommandOutput, CommandError> {
        let node = self.require_node(node_id)?;
        let name = &node.name;
        let (kind, text) = match problem {
            None => (
                EventKind::GatewayRestarted,
                format!("{by} restarted the gateway of {name}"),
            ),
            Some(problem) => (
                EventKind::GatewayRestartFailed,
                self.state.text_for_level(
                    format!("{by} failed to restart the gateway of {name}: {problem}"),
                    format!("{by} wanted to restart the gateway of {name}: {problem}"),
                ),
            ),
        };
        self.emit(kind, text).node(&node);
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_report_drift(
        &mut self,
        node_id: NodeId,
        drift: Option<&FileDrift>,
    ) -> Result<CommandOutput, CommandError> {
        let node = self.require_node(node_id)?;
        let name = &node.name;
        let Some(drift) = drift else {
            if self.state.drifts.remove(&node_id).is_none() {
                return Ok(CommandOutput::Unchanged);
            }
            let text = self.state.text_for_level(
                format!("the gateway file of {name} is restored"),
                format!("the gateway file of {name} is again what the node wrote"),
            );
            self.emit(EventKind::DriftGone, text).node(&node);
            return Ok(CommandOutput::Done);
        };
        let previous = self.state.drifts.get(&node_id);
        if previous.is_some_and(|previous| previous.is_same(drift)) {
            return Ok(CommandOutput::Unchanged);
        }
        let text = format!("{name}: {} ({})", drift.reason, drift.file);
        let drift = FileDrift {
            found_ms: self.now,
            ..drift.clone()
        };
        self.state.drifts.insert(node_id, drift);
        self.emit(EventKind::DriftFound, text).node(&node);
        Ok(CommandOutput::Done)
    }

    /// Clears the drift, address change and drain of a permanently removed node. The drain is replaced by an explicit undrain
    /// order, because a node that returns may still consider itself drained.
    pub(super) fn clear_node_operations(&mut self, node_id: NodeId) {
        self.state.drifts.remove(&node_id);
        self.state.address_changes.remove(&node_id);
        if self.state.draining(node_id).is_some() {
            let order = DrainOrder {
                index: self.index,
                draining: None,
            };
            self.state.drains.insert(node_id, order);
        }
    }

    /// Deletes the per-node data of nodes whose records are gone. The newest drain orders are retained, because a drained node
    /// may return and still consider itself drained.
    pub(super) fn prune_orphaned_node_data(&mut self) {
        let nodes = &self.state.nodes;
        let is_gone = |id: &NodeId| !nodes.contains_key(id);
        self.state.drifts.remove_where(|id, _| is_gone(id));
        self.state.address_changes.remove_where(|id, _| is_gone(id));
        self.state.labels.remove_where(|id, _| is_gone(id));
        self.state.node_profiles.remove_where(|id, _| is_gone(id));
        let mut drained = Vec::from_iter(self.state.drains.keys().copied().filter(is_gone));
        let surplus = drained.len().saturating_sub(MAX_ORPHANED_DRAINS);
        drained.sort_by_key(|id| self.state.drain_order(*id).map(|order| order.index));
        for id in drained.into_iter().take(surplus) {
            self.state.drains.remove(&id);
        }
    }

    fn require_node(&self, node_id: NodeId) -> Result<NodeRecord, CommandError> {
        let node = self.state.nodes.get(&node_id).cloned();
        node.ok_or(CommandError::NoSuchNode(node_id))
    }
}
