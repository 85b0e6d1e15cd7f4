//! Stores the conditions of active nodes.

use super::{ApplyTransaction, ClusterState};
use crate::{CommandOutput, NodeConditions, NodeId, NodeState};

impl ClusterState {
    /// `None` for a node that is sound, or not active.
    pub fn node_conditions(&self, node: NodeId) -> Option<&NodeConditions> {
        self.node_conditions.get(&node)
    }

    /// All nodes that have conditions or a relayed session.
    pub fn nodes_with_conditions(&self) -> impl Iterator<Item = (NodeId, &NodeConditions)> {
        self.node_conditions
            .iter()
            .map(|(id, conditions)| (*id, conditions))
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_set_node_conditions(
        &mut self,
        changes: &[(NodeId, NodeConditions)],
    ) -> CommandOutput {
        for (node_id, conditions) in changes {
            let node = self.state.node(*node_id);
            let is_active = node.is_some_and(|node| node.state == NodeState::Active);
            if !is_active || *conditions == NodeConditions::default() {
                self.clear_node_conditions(*node_id);
                continue;
            }
            self.state
                .node_conditions
                .insert(*node_id, conditions.clone());
        }
        CommandOutput::Done
    }

    /// Must be called when a node ceases to be active. Its state then says more than its conditions did.
    pub(super) fn clear_node_conditions(&mut self, node_id: NodeId) {
        self.state.node_conditions.remove(&node_id);
    }
}
