//! Sends the fleet's serving version to a node that is denied a session, so that neither the licence nor a lost quorum stops
//! traffic.

use krakend_domain::{ClusterState, Digest, FleetName, NodeAssignment, NodeId};
use krakend_proto::{digest_from, node as wire, node::manager_message::Message as OutgoingMessage};
use tonic::Status;

use super::{
    NodeServiceContext,
    access_sender::AccessSender,
    orders::ResolvedOrder,
    session::{SessionSender, send_message},
};

/// Tracks whether a node without a session needs to be sent the serving version.
pub(super) struct ServingVersionSender {
    node_id: NodeId,
    fleet: FleetName,
    /// It outlasts the wait for a seat, if the node gets one.
    pub access: AccessSender,
    is_supported: bool,
    /// The version that the node serves, or was sent in this session.
    version: Option<(u64, Digest)>,
    /// Epoch and generation of the order that the node served when the session began.
    applied_order: (u64, u64),
    /// Whether the node refused the version that it was sent.
    has_refused: bool,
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
            is_supported: hello.takes_serving,
            version: applied
                .and_then(|it| Some((it.number, digest_from("digest", &it.digest).ok()?))),
            applied_order: applied.map_or((0, 0), |it| (it.epoch, it.generation)),
            has_refused: false,
            knows_fleet_is_empty: false,
        }
    }

    /// Whether the node acts on messages while it has no seat. Nodes of release 0.1 do not announce this.
    pub fn is_supported(&self) -> bool {
        self.is_supported
    }

    /// Records that the node refused its version. It then gets the next version too, because it may have nothing to serve.
    pub fn record_refusal(&mut self) {
        self.has_refused = true;
    }

    /// Sends a node without a seat its first version, and later any rollbacks, restarts, API keys and revocations.
    pub async fn update_waiter(
        &mut self,
        context: &NodeServiceContext,
        out: &SessionSender,
    ) -> Result<(), Status> {
        self.access.send_changes(context, out).await?;
        self.send(context, out).await?;
        let accepted = self.version.filter(|_| !self.has_refused);
        let number = accepted.map_or(0, |it| it.0);
        context
            .sessions
            .set_waiter_version(self.node_id, &self.fleet, number);
        Ok(())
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
        let (applied_epoch, _) = self.applied_order;
        let has_version = self.version.is_some_and(|(number, _)| number > 0);
        if has_version && applied_epoch < epoch {
            return false;
        }
        self.due_order(state)
            .is_some_and(|order| (epoch, order.generation) > self.applied_order)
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
        self.applied_order = (state.meta().epoch, order.generation);
        (self.knows_fleet_is_empty, self.has_refused) = (true, false);
        send_message(out, OutgoingMessage::Serving(desired)).await
    }

    fn due_order(&self, state: &ClusterState) -> Option<NodeAssignment> {
        let base = state.base_order(&self.fleet);
        // Prefer the node's own order: after a rollout it is newer than the fleet's base order, which the node would ignore.
        let order = state
            .node(self.node_id)
            .map_or(base, |node| state.order(node));
        let is_due = match &self.version {
            None => order.version > 0 || !self.knows_fleet_is_empty,
            Some((number, _)) if self.has_refused => order.version != *number,
            Some((number, digest)) => {
                let is_newer = (state.meta().epoch, order.generation) > self.applied_order;
                let is_restart = order.restart && order.version == *number && is_newer;
                order.version == base.version
                    && base.version > 0
                    && (is_restart || !state.may_keep_version(&self.fleet, *number, digest))
            }
        };
        (self.is_supported && is_due).then_some(order)
    }
}

#[cfg(test)]
mod tests {
    use krakend_domain::{GatewayKind, RolloutOptions};

    use super::*;
    use crate::test_support::{NODE, TestGroup};

    #[test]
    fn without_a_leader_a_node_keeps_its_version_from_an_earlier_epoch() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.publish(RolloutOptions::default());
        let is_due = |applied| {
            let hello = wire::Hello {
                takes_serving: true,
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
