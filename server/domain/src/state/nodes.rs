//! Applies the commands for node enrolment, registration, seats and life-cycle transitions.

use imbl::Vector;

use super::{ApplyTransaction, node_table::NodeRecordGuard};
use crate::{
    CommandError, CommandOutput, Digest, EventKind, FleetName, GossipBlockage, JoinRole, Millis,
    NodeId, NodeRecord, NodeRegistration, NodeState, SeatStatus, TokenId,
};

impl ApplyTransaction<'_> {
    pub(super) fn apply_enroll_node(
        &mut self,
        token_id: TokenId,
        secret_sha256: &Digest,
    ) -> Result<CommandOutput, CommandError> {
        let fleet = self.spend_join_token(token_id, secret_sha256, JoinRole::Node)?;
        Ok(CommandOutput::Enrolled { fleet })
    }

    pub(super) fn apply_enroll_manager(
        &mut self,
        token_id: TokenId,
        secret_sha256: &Digest,
    ) -> Result<CommandOutput, CommandError> {
        self.spend_join_token(token_id, secret_sha256, JoinRole::Manager)?;
        Ok(CommandOutput::Done)
    }

    /// Consumes one use of a join token that is valid for `role`, and returns the token's fleet.
    fn spend_join_token(
        &mut self,
        token_id: TokenId,
        secret_sha256: &Digest,
        role: JoinRole,
    ) -> Result<FleetName, CommandError> {
        let now = self.now;
        let token = self
            .state
            .join_tokens
            .get_mut(&token_id)
            .filter(|token| token.secret_sha256 == *secret_sha256)
            .ok_or(CommandError::JoinTokenUnknown)?;
        if token.role != role {
            return Err(CommandError::JoinTokenWrongRole(token.role));
        }
        if now >= token.expires_ms {
            return Err(CommandError::JoinTokenExpired);
        }
        if token.uses >= token.max_uses {
            return Err(CommandError::JoinTokenUsedUp {
                max_uses: token.max_uses,
            });
        }
        token.uses += 1;
        let fleet = token.fleet.clone();
        Ok(fleet)
    }

    pub(super) fn apply_register_node(
        &mut self,
        registration: &NodeRegistration,
    ) -> Result<CommandOutput, CommandError> {
        if !self.state.fleets.contains_key(&registration.fleet) {
            return Err(CommandError::NoSuchFleet(registration.fleet.clone()));
        }
        let before = self.state.nodes.get(&registration.node_id).cloned();
        if let Some(node) = &before {
            let running = matches!(node.state, NodeState::Active | NodeState::Unreachable);
            if running && node.store_id != registration.store_id {
                return Err(CommandError::NodeIdInUse(node.id));
            }
        }
        self.ensure_seat_available(before.as_ref())?;
        let mut node = build_node_record(registration, before.as_ref(), self.now);
        self.make_lease_unique(before.as_ref(), &mut node);
        let lease_until_ms = node.lease_until_ms;
        let fresh = self.report_registration(before.as_ref(), &node);
        if let Some(before) = &before {
            self.record_address_change(before, &node);
        }
        self.state.nodes.insert(node);
        self.remove_former_node(registration.node_id);
        Ok(CommandOutput::Registered {
            fresh,
            lease_until_ms,
            epoch: self.state.meta.epoch,
        })
    }

    /// Fails unless the node already has a seat or a free seat is available.
    fn ensure_seat_available(&self, before: Option<&NodeRecord>) -> Result<(), CommandError> {
        let decision_time = self.state.decision_time(self.now);
        if before.is_some_and(|node| node.seat.is_taken(decision_time)) {
            return Ok(());
        }
        let seats_used = self.state.seats_used(self.now);
        let max_nodes = self.state.license_status(self.now).limits.max_nodes;
        if seats_used >= max_nodes {
            return Err(CommandError::NoSeat {
                max_nodes,
                seats_used,
            });
        }
        Ok(())
    }

    fn report_registration(&mut self, before: Option<&NodeRecord>, node: &NodeRecord) -> bool {
        let name = &node.name;
        let suffix = before.map_or("", |before| self.free_version_suffix(before));
        match before.map(|node| node.state) {
            None => {
                self.emit(EventKind::NodeJoined, format!("{name} joined"))
                    .node(node);
                true
            }
            Some(NodeState::Active) => false,
            Some(NodeState::Unreachable) => {
                self.emit(
                    EventKind::NodeActive,
                    format!("{name} answers again{suffix}"),
                )
                .node(node);
                false
            }
            Some(NodeState::Down | NodeState::Removed) => {
                self.emit(EventKind::NodeActive, format!("{name} is back{suffix}"))
                    .node(node);
                true
            }
        }
    }

    pub(super) fn apply_renew_lease(
        &mut self,
        node_id: NodeId,
        until_ms: Millis,
    ) -> Result<CommandOutput, CommandError> {
        let epoch = self.state.meta.epoch;
        let existing = self.state.nodes.get(&node_id);
        if existing.is_some_and(|node| node.seat != SeatStatus::Held) {
            return Err(CommandError::NotSeated(node_id));
        }
        let mut node = self.node_mut(node_id)?;
        node.lease_until_ms = node.lease_until_ms.max(until_ms);
        let lease_until_ms = node.lease_until_ms;
        Ok(CommandOutput::Registered {
            fresh: false,
            lease_until_ms,
            epoch,
        })
    }

    pub(super) fn apply_set_node_state(
        &mut self,
        node_id: NodeId,
        from: NodeState,
        from_since_ms: Millis,
        to: NodeState,
        reason: &str,
    ) -> Result<CommandOutput, CommandError> {
        let now = self.now;
        if to == NodeState::Removed && self.state.clock.hold.is_some() {
            return Err(CommandError::ClockHeld);
        }
        let mut node = self.node_mut(node_id)?;
        if node.state != from || node.state_since_ms != from_since_ms {
            return Err(CommandError::NodeStateChanged {
                expected: from,
                is: node.state,
            });
        }
        node.state = to;
        node.state_since_ms = now;
        if matches!(to, NodeState::Down | NodeState::Removed) {
            node.seat = SeatStatus::Free;
        }
        let node = node.finish();
        self.clear_node_conditions(node_id);
        if to == NodeState::Removed {
            self.clear_node_operations(node_id);
            self.record_former_node(&node, reason);
        }
        let (kind, state_name) = match to {
            NodeState::Active => (EventKind::NodeActive, "active"),
            NodeState::Unreachable => (EventKind::NodeUnreachable, "unreachable"),
            NodeState::Down => (EventKind::NodeDown, "down"),
            NodeState::Removed => (EventKind::NodeRemoved, "removed"),
        };
        self.emit(kind, format!("{} {state_name}: {reason}", node.name))
            .node(&node);
        Ok(CommandOutput::Done)
    }

    pub(super) fn apply_report_gossip(
        &mut self,
        node_id: NodeId,
        blocked: bool,
    ) -> Result<CommandOutput, CommandError> {
        let node = self.state.nodes.get(&node_id).cloned();
        let node = node.ok_or(CommandError::NoSuchNode(node_id))?;
        if self.state.gossip_blockages.contains_key(&node_id) == blocked {
            return Ok(CommandOutput::Unchanged);
        }
        let name = &node.name;
        if blocked {
            let blockage = GossipBlockage {
                gossip_blocked_since_ms: self.now,
            };
            self.state.gossip_blockages.insert(node_id, blockage);
            let text = format!(
                "gossip does not reach {name}, which has a session: is UDP blocked between it and the others?"
            );
            self.emit(EventKind::GossipBlocked, text).node(&node);
            return Ok(CommandOutput::Done);
        }
        self.state.gossip_blockages.remove(&node_id);
        // Emit no event for an inactive node: it is out of contact altogether, which its state change reports.
        if node.state == NodeState::Active {
            let text = format!("gossip reaches {name} again");
            self.emit(EventKind::GossipOpen, text).node(&node);
        }
        Ok(CommandOutput::Done)
    }

    pub(super) fn node_mut(&mut self, id: NodeId) -> Result<NodeRecordGuard<'_>, CommandError> {
        self.state
            .nodes
            .get_mut(&id)
            .ok_or(CommandError::NoSuchNode(id))
    }
}

fn build_node_record(
    registration: &NodeRegistration,
    before: Option<&NodeRecord>,
    now: Millis,
) -> NodeRecord {
    let still_active = before.filter(|node| node.state == NodeState::Active);
    NodeRecord {
        id: registration.node_id,
        store_id: registration.store_id,
        fleet: registration.fleet.clone(),
        name: registration.name.clone(),
        gateway_address: registration.gateway_address.clone(),
        gossip_address: registration.gossip_address.clone(),
        gateway: registration.gateway,
        gateway_version: registration.gateway_version.clone(),
        version: registration.version.clone(),
        state: NodeState::Active,
        state_since_ms: still_active.map_or(now, |node| node.state_since_ms),
        joined_ms: before.map_or(now, |node| node.joined_ms),
        seat: SeatStatus::Held,
        lease_until_ms: before
            .map_or(0, |node| node.lease_until_ms)
            .max(registration.lease_until_ms),
        applied: before.and_then(|node| node.applied.clone()),
        refusal: before.and_then(|node| node.refusal.clone()),
        streams: before.map_or_else(Vector::new, |node| node.streams.clone()),
        reported_until_ms: before.and_then(|node| node.reported_until_ms),
    }
}
