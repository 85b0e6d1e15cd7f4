//! Retains the names of removed nodes. A node's record is deleted a day after its removal, but its statistics stay for a month.

use super::ApplyTransaction;
use crate::{ClusterState, FormerNode, NodeId, NodeRecord, WindowTier};

/// Maximum number of former nodes. The one that was removed first is evicted first.
pub(super) const MAX_FORMER_NODES: usize = 4_096;

impl ClusterState {
    /// Returns the identity of a removed node, for as long as its statistics may exist.
    pub fn former_node(&self, id: NodeId) -> Option<&FormerNode> {
        self.former_nodes.get(&id)
    }

    /// All former nodes, ordered by id.
    pub fn former_nodes(&self) -> impl Iterator<Item = &FormerNode> {
        self.former_nodes.values()
    }

    /// Returns a node's name, even if its record has been deleted.
    pub fn node_name(&self, id: NodeId) -> Option<&str> {
        let former = || Some(self.former_node(id)?.name.as_str());
        let node = self.node(id).map(|node| node.name.as_str());
        node.or_else(former)
    }
}

impl ApplyTransaction<'_> {
    /// Retains the identity of a node that is being removed. Skips a node that never reported statistics, because nothing needs
    /// its name.
    pub(super) fn record_former_node(&mut self, node: &NodeRecord, reason: &str) {
        if self.state.is_forming() || node.reported_until_ms.is_none() {
            return;
        }
        let former = FormerNode {
            id: node.id,
            name: node.name.clone(),
            fleet: node.fleet.clone(),
            removed_ms: node.state_since_ms,
            reason: reason.to_owned(),
        };
        self.state.former_nodes.insert(node.id, former);
        if self.state.former_nodes.len() > MAX_FORMER_NODES {
            let all = self.state.former_nodes.values();
            let oldest = all.min_by_key(|node| (node.removed_ms, node.id));
            if let Some(id) = oldest.map(|node| node.id) {
                self.remove_former_node(id);
            }
        }
    }

    /// Retains a removed node's name when its record is deleted. A node that was removed below the first release's feature level
    /// has no `FormerNode` yet, and gets one with an empty reason.
    pub(super) fn backfill_former_node(&mut self, node: &NodeRecord) {
        if !self.state.former_nodes.contains_key(&node.id) {
            self.record_former_node(node, "");
        }
    }

    /// Deletes a former node's entry, when the node has returned or its statistics have expired.
    pub(super) fn remove_former_node(&mut self, id: NodeId) {
        self.state.former_nodes.remove(&id);
    }

    /// Deletes the former nodes whose statistics have expired. Runs on every tick.
    pub(super) fn prune_former_nodes(&mut self) {
        let retention_ms = WindowTier::NodeHour.retention_ms().unwrap_or(0);
        let cutoff = self.now.saturating_sub(retention_ms);
        let all = self.state.former_nodes.values();
        let expired = all.filter(|node| node.removed_ms < cutoff);
        for id in expired.map(|node| node.id).collect::<Vec<_>>() {
            self.remove_former_node(id);
        }
    }
}
