//! Stores node profiles, and determines which capabilities a node has.

use super::{ApplyTransaction, ClusterState};
use crate::{
    CommandError, CommandOutput, NodeCapability, NodeId, NodeProfile, NodeRecord, NodeRegistration,
};

impl ClusterState {
    pub fn node_profile(&self, node: NodeId) -> Option<&NodeProfile> {
        self.node_profiles.get(&node)
    }

    pub fn is_ephemeral(&self, node: NodeId) -> bool {
        self.node_profile(node).is_some_and(|it| it.ephemeral)
    }

    /// Returns the backend hosts that a node has ejected. Empty unless the node is active, because its last report may otherwise
    /// be stale.
    pub fn ejected_hosts(&self, node: &NodeRecord) -> &[crate::EjectedHost] {
        let profile = self
            .node_profile(node.id)
            .filter(|_| node.state == crate::NodeState::Active);
        profile.map_or(&[], |it| &it.ejected_hosts)
    }

    /// The capabilities of this release that a node has not announced.
    pub fn missing_capabilities(&self, node: NodeId) -> Vec<NodeCapability> {
        let profile = self.node_profile(node);
        let mut missing = NodeCapability::ALL.to_vec();
        missing.retain(|capability| {
            profile.is_none_or(|profile| !profile.capabilities.contains(capability.name))
        });
        missing
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_register_node_with(
        &mut self,
        registration: &NodeRegistration,
        profile: &NodeProfile,
    ) -> Result<CommandOutput, CommandError> {
        let registered = self.apply_register_node(registration)?;
        self.apply_set_node_profile(registration.node_id, profile)?;
        Ok(registered)
    }

    pub(super) fn apply_set_node_profile(
        &mut self,
        node_id: NodeId,
        profile: &NodeProfile,
    ) -> Result<CommandOutput, CommandError> {
        if !self.state.nodes.contains_key(&node_id) {
            return Err(CommandError::NoSuchNode(node_id));
        }
        if self.state.node_profile(node_id) == Some(profile) {
            return Ok(CommandOutput::Unchanged);
        }
        self.state.node_profiles.insert(node_id, profile.clone());
        Ok(CommandOutput::Done)
    }
}
