//! Sends the fleet's serving version to a node that is denied a session, so that neither the licence nor a lost quorum stops
//! traffic or withholds a fix.

use krakend_domain::{ClusterState, Digest, FleetName, NodeAssignment, NodeId};
use krakend_proto::{digest_from, node as wire, node::manager_message::Message as OutgoingMessage};
use tonic::Status;

use super::{
    NodeServiceContext,
    access_sender::AccessSender,
    orders::ResolvedOrder,
    seat_waiters::WaiterRefusal,
    session::{SessionSender, send_message},
    session_messages::refusal_text,
};

/// Tracks whether a node without a session needs to be sent the serving version.
pub(super) struct ServingVersionSender {
    node_id: NodeId,
    fleet: FleetName,
    /// It outlasts the wait for a seat, if the node gets one.
    pub access: AccessSender,
    /// The version that the node serves, or was sent in this session.
    version: Option<(u64, Digest)>,
    /// Epoch and generation of that version's order.
    known_order: (u64, u64),
    /// The version that the node has confirmed.
    applied: Option<(u64, Digest)>,
    refusal: Option<WaiterRefusal>,
    /// Whether the node has been notified that its fleet has no version.
    knows_fleet_is_empty: bool,
}

impl ServingVersionSender {
    pub fn new(node_id: NodeId, fleet: FleetName, hello: &wire::Hello) -> Self {
        let applied = hello.applied.as_ref();
        Self {
            access: AccessSender::new(fleet.clone(), hello),
            node_id,
            fleet,
            version: applied.and_then(acknowledged_version),
            known_order: applied.map_or((0, 0), |it| (it.epoch, it.generation)),
            applied: applied.and_then(acknowledged_version),
            refusal: None,
            knows_fleet_is_empty: false,
        }
    }

    pub fn record_acknowledgement(&mut self, ack: &wire::Acknowledgement) {
        self.refusal = refusal_text(ack).map(|text| WaiterRefusal {
            version: ack.number,
            text,
        });
        if self.refusal.is_none() {
            self.applied = acknowledged_version(ack);
        }
    }

    /// Sends a node without a seat its API keys and revocations and every completed change, and
    /// records what it serves.
    pub async fn update_waiter(
        &mut self,
        context: &NodeServiceContext,
        out: &SessionSender,
    ) -> Result<(), Status> {
        self.access.send_changes(context, out).await?;
        self.send(context, out).await?;
        let number = context.group.inspect(|state| self.applied_number(state));
        let refusal = self.refusal.clone();
        context
            .sessions
            .set_waiter_version(self.node_id, &self.fleet, number, refusal);
        Ok(())
    }

    /// Returns 0 for a version that this group does not know, as after a restore.
    fn applied_number(&self, state: &ClusterState) -> u64 {
        let Some((number, digest)) = self.applied else {
            return 0;
        };
        match state.version(&self.fleet, number) {
            Some(known) if known.digest == digest => number,
            _ => 0,
        }
    }

    /// Without a leader this manager's state may be stale, so it never reports a fleet as empty, and sends only orders newer than
    /// the node's.
    pub async fn start_without_leader(
        &mut self,
        context: &NodeServiceContext,
        out: &SessionSender,
    ) -> Result<(), Status> {
        self.access.send_changes(context, out).await?;
        self.knows_fleet_is_empty = true;
        let is_due = context
            .group
            .inspect(|state| self.is_due_without_leader(state));
        if is_due {
            self.send(context, out).await?;
        }
        Ok(())
    }

    /// A node that serves a version from before a restore waits for a leader, because only a leader
    /// can record for the restore's review that the node goes back.
    fn is_due_without_leader(&self, state: &ClusterState) -> bool {
        let epoch = state.meta().epoch;
        let (applied_epoch, _) = self.known_order;
        let has_version = self.version.is_some_and(|(number, _)| number > 0);
        if has_version && applied_epoch < epoch {
            return false;
        }
        self.due_order(state)
            .is_some_and(|order| (epoch, order.generation) > self.known_order)
    }

    async fn send(
        &mut self,
        context: &NodeServiceContext,
        out: &SessionSender,
    ) -> Result<(), Status> {
        let state = context.group.stale().state;
        let Some(order) = self.due_order(&state) else {
            return Ok(());
        };
        let desired = ResolvedOrder::new(&state, &self.fleet, order)
            .to_wire(context)
            .await;
        let desired = desired.map_err(|error| Status::data_loss(error.to_string()))?;
        self.version = state
            .version(&self.fleet, order.version)
            .map(|it| (it.number, it.digest));
        self.known_order = (state.meta().epoch, order.generation);
        self.knows_fleet_is_empty = true;
        send_message(out, OutgoingMessage::Serving(desired)).await
    }

    fn due_order(&self, state: &ClusterState) -> Option<NodeAssignment> {
        let base = state.base_order(&self.fleet);
        // Prefer the node's own order: after a rollout it is newer than the fleet's base order, which the node would ignore.
        let order = state
            .node(self.node_id)
            .map_or(base, |node| state.order(node));
        let is_due = match self.version {
            None => order.version > 0 || !self.knows_fleet_is_empty,
            Some(version) => {
                let is_completed = order.version == base.version && base.version > 0;
                let ordered = state.version(&self.fleet, order.version);
                let is_other = ordered.is_some_and(|it| (it.number, it.digest) != version);
                // A newer order for the same version may restart the gateway, or change its engine.
                let is_newer = (state.meta().epoch, order.generation) > self.known_order;
                is_completed && (is_other || is_newer)
            }
        };
        is_due.then_some(order)
    }
}

fn acknowledged_version(ack: &wire::Acknowledgement) -> Option<(u64, Digest)> {
    Some((ack.number, digest_from("digest", &ack.digest).ok()?))
}

#[cfg(test)]
mod tests {
    use krakend_domain::{GatewayKind, RolloutOptions};
    use uuid::Uuid;

    use super::*;
    use crate::test_support::{NODE, TestGroup};

    fn serving_acknowledgement(state: &ClusterState) -> wire::Acknowledgement {
        let order = state.base_order(&FleetName::default_fleet());
        wire::Acknowledgement {
            epoch: state.meta().epoch,
            generation: order.generation,
            number: order.version,
            digest: vec![order.version as u8; 32].into(),
            ..wire::Acknowledgement::default()
        }
    }

    /// The sender for a node without a record that serves the fleet's serving version.
    fn up_to_date_waiter(state: &ClusterState) -> ServingVersionSender {
        let hello = wire::Hello {
            applied: Some(serving_acknowledgement(state)),
            ..wire::Hello::default()
        };
        let node_id = NodeId(Uuid::from_u128(99));
        ServingVersionSender::new(node_id, FleetName::default_fleet(), &hello)
    }

    #[test]
    fn a_node_without_a_seat_gets_a_completed_version_and_counts_once_it_confirms() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.publish(RolloutOptions::default());
        let mut sender = up_to_date_waiter(&group.state);
        assert!(sender.due_order(&group.state).is_none());
        group.publish(RolloutOptions::default());
        let due = sender.due_order(&group.state);
        assert_eq!(due.map(|order| order.version), Some(2));

        let ack = serving_acknowledgement(&group.state);
        sender.record_acknowledgement(&wire::Acknowledgement {
            refusal: "KEY is not set".into(),
            ..ack.clone()
        });
        assert_eq!(sender.applied_number(&group.state), 1);
        assert!(sender.refusal.is_some());
        sender.record_acknowledgement(&ack);
        assert_eq!(sender.applied_number(&group.state), 2);
        assert!(sender.refusal.is_none());
    }

    #[test]
    fn a_node_without_a_seat_gets_no_version_that_is_only_on_a_canary() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.switch_canary();
        let sender = up_to_date_waiter(&group.state);
        assert_eq!(sender.applied_number(&group.state), 1);
        assert!(sender.due_order(&group.state).is_none());
    }

    #[test]
    fn without_a_leader_a_node_keeps_its_version_from_an_earlier_epoch() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.publish(RolloutOptions::default());
        let is_due = |applied| {
            let hello = wire::Hello {
                applied,
                ..wire::Hello::default()
            };
            ServingVersionSender::new(NODE, FleetName::default_fleet(), &hello)
                .is_due_without_leader(&group.state)
        };
        let unknown_version = |epoch| wire::Acknowledgement {
            epoch,
            number: 3,
            digest: vec![3; 32].into(),
            ..wire::Acknowledgement::default()
        };
        let epoch = group.state.meta().epoch;
        assert!(is_due(None), "a node without a version gets one");
        assert!(is_due(Some(unknown_version(epoch))));
        assert!(!is_due(Some(unknown_version(epoch - 1))));
    }
}
