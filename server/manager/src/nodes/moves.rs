use krakend_domain::{ClusterState, NodeRegistration};

/// Logs that a node comes from another address than the group knows.
pub(super) fn log(state: &ClusterState, asked: &NodeRegistration) {
    let Some(known) = state.node(asked.node_id) else {
        return;
    };
    let mut now = known.clone();
    now.gateway_address.clone_from(&asked.gateway_address);
    now.gossip_address.clone_from(&asked.gossip_address);
    if now.has_moved_from(known) {
        tracing::warn!(
            "{} ({}) moved: it serves at {} and gossips from {} now, not at {} and {}",
            asked.name,
            asked.node_id.to_prefixed_string(),
            now.gateway_address,
            now.gossip_address,
            known.gateway_address,
            known.gossip_address
        );
    }
}
