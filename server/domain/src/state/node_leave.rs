//! Removes nodes that leave. A leave message can be delayed: a paused manager that still considers itself the leader may read it
//! from a socket and forward it to the real leader. Such a message must not remove a node that has registered again since.

use super::ApplyTransaction;
use crate::{
    CommandError, CommandOutput, EventKind, Millis, NodeId, NodeRecord, NodeState, SeatStatus,
};

/// How long the seat of a cleanly stopped node stays reserved.
const SEAT_HOLD_MS: Millis = 5 * 60_000;

impl ApplyTransaction<'_> {
    /// Makes each registration's lease expire later than the previous one, so that the expiry time identifies the lease.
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
        self.clear_node_conditions(node_id);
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
