//! Nodes whose address changed. Where two processes use one id, each registration seems to be a move: such moves go to
//! and fro, which is told once.

use super::Transaction;
use crate::{ClusterState, EventKind, Millis, NodeId, NodeMove, NodeRecord, RecordKey};

/// Who is back where it was within this time goes to and fro.
const RETURNS_WITHIN_MS: Millis = 10 * 60_000;

impl NodeRecord {
    /// Whether `self` serves or gossips from elsewhere than `before`. Of gossip the host alone counts, because its port may
    /// be another at each start, and an address that was not known yet is no other one.
    pub fn has_moved_from(&self, before: &NodeRecord) -> bool {
        differ(&before.gateway_address, &self.gateway_address)
            || differ(host(&before.gossip_address), host(&self.gossip_address))
    }
}

fn differ(before: &str, now: &str) -> bool {
    !before.is_empty() && !now.is_empty() && before != now
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

impl ClusterState {
    /// Where a node was before it moved, as far as that is known.
    pub fn moved(&self, id: NodeId) -> Option<&NodeMove> {
        self.moves.get(&id)
    }
}

impl Transaction<'_> {
    pub(super) fn tell_move(&mut self, before: &NodeRecord, node: &NodeRecord) {
        if self.state.is_forming() || !node.has_moved_from(before) {
            return;
        }
        let last = self.state.moves.get(&node.id);
        let returns = last.map_or(0, |last| {
            let back = last.gateway_address == node.gateway_address
                && host(&last.gossip_address) == host(&node.gossip_address);
            let soon = self.now.saturating_sub(last.at_ms) < RETURNS_WITHIN_MS;
            match (back, soon) {
                (true, true) => last.returns.saturating_add(1),
                _ => 0,
            }
        });
        let from = NodeMove {
            gateway_address: before.gateway_address.clone(),
            gossip_address: before.gossip_address.clone(),
            at_ms: self.now,
            returns,
        };
        let (name, now) = (&node.name, &node.gateway_address);
        let text = match returns {
            0 if before.gateway_address == *now => format!(
                "{name} moved: it gossips from {} now, not from {}",
                node.gossip_address, from.gossip_address
            ),
            0 => format!("{name} moved from {} to {now}", from.gateway_address),
            1 => format!(
                "{name} is at {now} again, shortly after {}: do two processes use its id?",
                from.gateway_address
            ),
            _ => String::new(),
        };
        self.state.moves.insert(node.id, from);
        self.changed(RecordKey::NodeMove(node.id));
        if !text.is_empty() {
            self.event(EventKind::NodeMoved, text).node(node);
        }
    }
}
