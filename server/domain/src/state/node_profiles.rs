//! Stores node profiles, and determines which capabilities a node has.

use super::{ApplyTransaction, ClusterState};
use crate::{
    CommandError, CommandOutput, NodeCapability, NodeId, NodeProfile, NodeRecord, NodeRegistration,
    RecordKey,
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

    /// Whether a node has a capability. Below `PROFILE_LEVEL` no profile is stored, so the node's release version decides.
    pub fn has_capability(&self, node: &NodeRecord, capability: NodeCapability) -> bool {
        match self.node_profile(node.id) {
            Some(profile) => profile.capabilities.contains(capability.name()),
            None => capability.is_in_release(&node.version),
        }
    }

    /// The names of the node's capabilities, limited to those that this binary knows.
    pub fn capabilities(&self, node: &NodeRecord) -> Vec<String> {
        let all = NodeCapability::ALL.into_iter();
        all.filter(|it| self.has_capability(node, *it))
            .map(|it| it.name().to_owned())
            .collect()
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
        self.mark_changed(RecordKey::NodeProfile(node_id));
        Ok(CommandOutput::Done)
    }
}
