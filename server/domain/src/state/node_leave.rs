//! Nodes that leave. A goodbye may be late: a manager that stood still finds it in a socket, still believes that it leads, and passes
//! it on to who does. A node that has come back meanwhile is not sent away by it.

use super::ApplyTransaction;
use crate::{
    CommandError, CommandOutput, EventKind, Millis, NodeId, NodeRecord, NodeState, SeatStatus,
};

/// How long a seat is kept for a node that stopped cleanly.
const SEAT_HOLD_MS: Millis = 5 * 60_000;

impl ApplyTransaction<'_> {
    /// Each registration gives a lease that ends later than the one before, so that its end names it.
    pub(super) fn make_lease_unique(&self, before: Option<&NodeRecord>, node: &mut NodeRecord) {
        if let Some(before) = before.filter(|_| !self.state.is_forming()) {
            let min_until_ms = before.lease_until_ms.saturating_add(1);
            node.lease_until_ms = node.lease_until_ms.max(min_until_ms);
        }
    }

    pub(super) fn apply_return_lease(
        &mut self,
        node_id: NodeId,
        until_ms: Millis,
        hold_seat: bool,
    ) -> Result<CommandOutput, CommandError> {
        let node = self.state.nodes.get(&node_id);
        let node = node.ok_or(CommandError::NoSuchNode(node_id))?;
        if node.lease_until_ms != until_ms {
            return Err(CommandError::LeaseReplaced(node_id));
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
    ) -> Result<CommandOutput, CommandError> {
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
    ) -> Result<CommandOutput, CommandError> {
        let now = self.now;
        let mut node = self.node_mut(node_id)?;
        if node.state == NodeState::Removed {
            if !hold_seat {
                node.seat = SeatStatus::Free;
                drop(node);
                self.clear_node_operations(node_id);
            }
            return Ok(CommandOutput::Unchanged);
        }
        node.state = NodeState::Removed;
        node.state_since_ms = now;
        node.seat = if hold_seat && node.seat == SeatStatus::Held {
            SeatStatus::HeldUntil(now + SEAT_HOLD_MS)
        } else {
            SeatStatus::Free
        };
        let node = node.finish();
        if !hold_seat {
            self.clear_node_operations(node_id);
        }
        self.record_former_node(&node, reason);
        self.emit(
            EventKind::NodeRemoved,
            format!("{} removed: {reason}", node.name),
        )
        .node(&node);
        Ok(CommandOutput::Done)
    }
}
