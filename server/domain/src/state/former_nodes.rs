//! Who removed nodes were: a node's record goes a day after its removal, its figures stay for a month.

use super::ApplyTransaction;
use crate::{ClusterState, FormerNode, NodeId, NodeRecord, RecordKey, WindowTier};

/// Beyond it the one that was removed first is forgotten.
pub(super) const MAX_FORMER_NODES: usize = 4_096;

impl ClusterState {
    /// Who a removed node was, as long as there may be figures of it.
    pub fn former_node(&self, id: NodeId) -> Option<&FormerNode> {
        self.former_nodes.get(&id)
    }

    /// All of them, by id.
    pub fn former_nodes(&self) -> impl Iterator<Item = &FormerNode> {
        self.former_nodes.values()
    }

    /// The name of a node, also of one whose record is gone.
    pub fn node_name(&self, id: NodeId) -> Option<&str> {
        let former = || Some(self.former_node(id)?.name.as_str());
        let node = self.node(id).map(|node| node.name.as_str());
        node.or_else(former)
    }
}

impl ApplyTransaction<'_> {
    /// A node is removed. Of one that never reported there is nothing that would need its name.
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
        self.mark_changed(RecordKey::FormerNode(node.id));
        if self.state.former_nodes.len() > MAX_FORMER_NODES {
            let all = self.state.former_nodes.values();
            let oldest = all.min_by_key(|node| (node.removed_ms, node.id));
            if let Some(id) = oldest.map(|node| node.id) {
                self.remove_former_node(id);
            }
        }
    }

    /// The record of a removed node goes. One that was removed while the group formed is remembered now; why it went, nobody knows any more.
    pub(super) fn backfill_former_node(&mut self, node: &NodeRecord) {
        if !self.state.former_nodes.contains_key(&node.id) {
            self.record_former_node(node, "");
        }
    }

    /// It is back, or its figures have run out.
    pub(super) fn remove_former_node(&mut self, id: NodeId) {
        if self.state.former_nodes.remove(&id).is_some() {
            self.mark_changed(RecordKey::FormerNode(id));
        }
    }

    /// With each tick.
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
