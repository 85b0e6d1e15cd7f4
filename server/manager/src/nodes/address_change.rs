//! Logs changes of a node's addresses.

use krakend_domain::{ClusterState, NodeRegistration};

/// Logs a warning if a node registers with different addresses than those stored.
pub(super) fn log(state: &ClusterState, registration: &NodeRegistration) {
    let Some(stored) = state.node(registration.node_id) else {
        return;
    };
    let mut updated = stored.clone();
    updated
        .gateway_address
        .clone_from(&registration.gateway_address);
    updated
        .gossip_address
        .clone_from(&registration.gossip_address);
    if updated.has_moved_from(stored) {
        tracing::warn!(
            "{} ({}) moved: it serves at {} and gossips from {} now, not at {} and {}",
            registration.name,
            registration.node_id.to_prefixed_string(),
            updated.gateway_address,
            updated.gossip_address,
            stored.gateway_address,
            stored.gossip_address
        );
    }
}
