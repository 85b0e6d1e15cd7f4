//! Nodes that leave. A goodbye may be late: a manager that stood still finds it in a socket, still believes that it leads, and passes
//! it on to who does. A node that has come back meanwhile is not sent away by it.

use super::Transaction;
use crate::{Applied, EventKind, Millis, NodeId, NodeRecord, NodeState, Rejected, Seat};

/// How long a seat is kept for a node that stopped cleanly.
const HOLD_SEAT_MS: Millis = 5 * 60_000;

impl Transaction<'_> {
    /// Each registration gives a lease that ends later than the one before, so that its end names it.
    pub(super) fn tell_lease_apart(&self, before: Option<&NodeRecord>, node: &mut NodeRecord) {
        if let Some(before) = before.filter(|_| !self.state.is_forming()) {
            let least = before.lease_until_ms.saturating_add(1);
            node.lease_until_ms = node.lease_until_ms.max(least);
        }
    }

    pub(super) fn apply_return_lease(
        &mut self,
        node_id: NodeId,
        until_ms: Millis,
        hold_seat: bool,
    ) -> Result<Applied, Rejected> {
        let node = self.state.nodes.get(&node_id);
        let node = node.ok_or(Rejected::NoSuchNode(node_id))?;
        if node.lease_until_ms != until_ms {
            return Err(Rejected::LeaseReplaced(node_id));
        }
        if self.state.is_ephemeral(node_id) {
            return self.remove_node(node_id, false, "stopped");
        }
        self.apply_leave_node(node_id, hold_seat)
    }

    pub(super) fn apply_leave_node(
        &mut self,
        node_id: NodeId,
        hold_seat: bool,
    ) -> Result<Applied, Rejected> {
        let reason = if hold_seat {
            "stopped by its operator"
        } else {
            "left for good"
        };
        self.remove_node(node_id, hold_seat, reason)
    }

    fn remove_node(
        &mut self,
        node_id: NodeId,
        hold_seat: bool,
        reason: &str,
    ) -> Result<Applied, Rejected> {
        let now = self.now;
        let mut node = self.node_mut(node_id)?;
        if node.state == NodeState::Removed {
            if !hold_seat {
                node.seat = Seat::Free;
                drop(node);
                self.forget_operation(node_id);
            }
            return Ok(Applied::Unchanged);
        }
        node.state = NodeState::Removed;
        node.state_since_ms = now;
        node.seat = if hold_seat && node.seat == Seat::Held {
            Seat::HeldUntil(now + HOLD_SEAT_MS)
        } else {
            Seat::Free
        };
        let node = node.done();
        if !hold_seat {
            self.forget_operation(node_id);
        }
        self.remember_node(&node, reason);
        self.event(
            EventKind::NodeRemoved,
            format!("{} removed: {reason}", node.name),
        )
        .node(&node);
        Ok(Applied::Done)
    }
}
