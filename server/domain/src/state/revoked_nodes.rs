//! Nodes whose certificates are rejected. A node that is only removed may register again for as long as it has a certificate.

use super::{ClusterState, Transaction};
use crate::{Applied, NodeId, RecordKey, Rejected};

impl ClusterState {
    pub fn is_revoked(&self, node: NodeId) -> bool {
        self.revoked_nodes.contains_key(&node)
    }
}

impl Transaction<'_> {
    pub(super) fn apply_revoke_node(&mut self, node_id: NodeId) -> Result<Applied, Rejected> {
        if self.state.nodes.contains_key(&node_id) {
            self.apply_leave_node(node_id, false)?;
        }
        if self.state.is_revoked(node_id) {
            return Ok(Applied::Unchanged);
        }
        self.state.revoked_nodes.insert(node_id, self.now);
        self.changed(RecordKey::RevokedNode(node_id));
        Ok(Applied::Done)
    }
}
