//! Tracks changes of node addresses. If two processes share a node id, every registration looks like a move and the address flaps
//! between them, which is reported only once.

use super::ApplyTransaction;
use crate::{ClusterState, EventKind, Millis, NodeAddressChange, NodeId, NodeRecord};

/// A return to the previous address within this time counts as flapping.
const FLAP_WINDOW_MS: Millis = 10 * 60_000;

impl NodeRecord {
    /// Whether the gateway or gossip address differs from that of `before`. For gossip only the host is compared, because the
    /// port may change at each start. An address that is not known yet does not count as different.
    pub fn has_moved_from(&self, before: &NodeRecord) -> bool {
        known_and_different(&before.gateway_address, &self.gateway_address)
            || known_and_different(host(&before.gossip_address), host(&self.gossip_address))
    }
}

fn known_and_different(before: &str, after: &str) -> bool {
    !before.is_empty() && !after.is_empty() && before != after
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

impl ClusterState {
    /// Returns the node's most recent address change, if one is recorded.
    pub fn address_change(&self, id: NodeId) -> Option<&NodeAddressChange> {
        self.address_changes.get(&id)
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn record_address_change(&mut self, before: &NodeRecord, node: &NodeRecord) {
        if self.state.is_forming() || !node.has_moved_from(before) {
            return;
        }
        let last = self.state.address_changes.get(&node.id);
        let return_count = last.map_or(0, |last| {
            let is_back = last.gateway_address == node.gateway_address
                && host(&last.gossip_address) == host(&node.gossip_address);
            let is_recent = self.now.saturating_sub(last.at_ms) < FLAP_WINDOW_MS;
            match (is_back, is_recent) {
                (true, true) => last.return_count.saturating_add(1),
                _ => 0,
            }
        });
        let previous = NodeAddressChange {
            gateway_address: before.gateway_address.clone(),
            gossip_address: before.gossip_address.clone(),
            at_ms: self.now,
            return_count,
        };
        let (name, address) = (&node.name, &node.gateway_address);
        let text = match return_count {
            0 if before.gateway_address == *address => format!(
                "{name} moved: it gossips from {} now, not from {}",
                node.gossip_address, previous.gossip_address
            ),
            0 => format!(
                "{name} moved from {} to {address}",
                previous.gateway_address
            ),
            1 => format!(
                "{name} is at {address} again, shortly after {}: do two processes use its id?",
                previous.gateway_address
            ),
            _ => String::new(),
        };
        self.state.address_changes.insert(node.id, previous);
        if !text.is_empty() {
            self.emit(EventKind::NodeMoved, text).node(node);
        }
    }
}
