//! Tracks revoked nodes, whose certificates are rejected. In contrast, a node that is only removed may register again for as long
//! as it has a certificate.

use super::{ApplyTransaction, ClusterState};
use crate::{CommandError, CommandOutput, NodeId};

impl ClusterState {
    pub fn is_revoked(&self, node: NodeId) -> bool {
        self.revoked_nodes.contains_key(&node)
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_revoke_node(
        &mut self,
        node_id: NodeId,
    ) -> Result<CommandOutput, CommandError> {
        if self.state.nodes.contains_key(&node_id) {
            self.apply_leave_node(node_id, false)?;
        }
        if self.state.is_revoked(node_id) {
            return Ok(CommandOutput::Unchanged);
        }
        self.state.revoked_nodes.insert(node_id, self.now);
        Ok(CommandOutput::Done)
    }
}
