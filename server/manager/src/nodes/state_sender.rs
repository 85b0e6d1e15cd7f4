//! Sends a node the parts of the state that concern it, whenever they differ from what its session has sent.

use std::time::{Duration, Instant};

use krakend_domain::{FleetName, Millis, NodeCertificateInfo, NodeId};
use krakend_proto::{node as wire, node::manager_message::Message as OutgoingMessage};
use tonic::Status;

use super::{
    NodeServiceContext,
    access_sender::AccessSender,
    certificates::{is_renewal_due, trust_message},
    enroll::gossip_keys,
    lease::LeaseRenewer,
    limiter_peers::LimiterPeerSender,
    operations,
    orders::ResolvedOrder,
    removed_endpoints::RemovedEndpointsSender,
    session::{SessionSender, send_message},
    session_messages::acknowledge,
    session_registry::SessionGuard,
};

/// Tracks what one session has sent.
pub(super) struct StateSender {
    node_id: NodeId,
    certificate: NodeCertificateInfo,
    has_limiter: bool,
    leases: LeaseRenewer,
    access: AccessSender,
    limiter_peers: LimiterPeerSender,
    removed_endpoints: RemovedEndpointsSender,
    trust_sent_at: Option<Instant>,
    sent_keyring_revision: Option<u64>,
    sent_drain: Option<wire::Drain>,
    sent_order: Option<(u64, u64, Option<u64>)>,
}

/// A node whose registration is committed.
pub(super) struct AdmittedNode {
    pub node_id: NodeId,
    pub certificate: NodeCertificateInfo,
    pub has_limiter: bool,
    pub lease_until_ms: Millis,
}

impl StateSender {
    pub fn new(node: AdmittedNode, access: AccessSender) -> Self {
        Self {
            node_id: node.node_id,
            certificate: node.certificate,
            has_limiter: node.has_limiter,
            leases: LeaseRenewer::new(node.node_id, node.lease_until_ms),
            access,
            limiter_peers: LimiterPeerSender::default(),
            removed_endpoints: RemovedEndpointsSender::default(),
            trust_sent_at: None,
            sent_keyring_revision: None,
            sent_drain: None,
            sent_order: None,
        }
    }

    pub fn fleet(&self) -> &FleetName {
        self.access.fleet()
    }

    pub fn lease_until_ms(&self) -> Millis {
        self.leases.until_ms()
    }

    /// The group's secrets have changed.
    pub fn invalidate_trust(&mut self) {
        self.trust_sent_at = None;
    }

    /// The lease follows the keys that verify it, and the order follows the access list that protects it.
    pub async fn send_changes(
        &mut self,
        context: &NodeServiceContext,
        guard: &SessionGuard<'_>,
        out: &SessionSender,
    ) -> Result<(), Status> {
        self.send_trust(context, out).await?;
        if let Some(lease) = self.leases.next(context, guard.node_clock_ms()).await? {
            send_message(out, OutgoingMessage::Lease(lease)).await?;
        }
        let keyring_revision = context.group.inspect(|state| state.keyring().revision);
        if self.sent_keyring_revision != Some(keyring_revision) {
            let keys = gossip_keys(context);
            self.sent_keyring_revision = Some(keys.revision);
            send_message(out, OutgoingMessage::GossipKeys(keys)).await?;
        }
        let drain = operations::drain_message(context, self.node_id);
        if self.sent_drain.replace(drain) != Some(drain) {
            send_message(out, OutgoingMessage::Drain(drain)).await?;
        }
        self.access.send_changes(context, out).await?;
        self.send_fleet_lists(context, out).await?;
        self.send_order(context, out).await
    }

    async fn send_trust(
        &mut self,
        context: &NodeServiceContext,
        out: &SessionSender,
    ) -> Result<(), Status> {
        let is_due = self.trust_sent_at.is_none_or(|sent_at| {
            sent_at.elapsed() > renewal_reminder_interval(context)
                && is_renewal_due(context, &self.certificate)
        });
        if !is_due {
            return Ok(());
        }
        self.trust_sent_at = Some(Instant::now());
        self.sent_keyring_revision = None;
        self.leases.key_changed();
        let trust = trust_message(context, &self.certificate);
        send_message(out, OutgoingMessage::Trust(trust)).await
    }

    async fn send_fleet_lists(
        &mut self,
        context: &NodeServiceContext,
        out: &SessionSender,
    ) -> Result<(), Status> {
        let fleet = self.access.fleet();
        if self.has_limiter {
            let cache = &context.sessions.limiter_peers;
            let peers = context
                .group
                .inspect(|state| self.limiter_peers.next(cache, state, fleet));
            if let Some(peers) = peers {
                send_message(out, OutgoingMessage::LimiterPeers(peers)).await?;
            }
        }
        let cache = &context.sessions.removed_endpoints;
        let removed = context
            .group
            .inspect(|state| self.removed_endpoints.next(cache, state, fleet));
        if let Some(removed) = removed {
            send_message(out, OutgoingMessage::RemovedEndpoints(removed)).await?;
        }
        Ok(())
    }

    async fn send_order(
        &mut self,
        context: &NodeServiceContext,
        out: &SessionSender,
    ) -> Result<(), Status> {
        let node_id = self.node_id;
        let order = context
            .group
            .inspect(|state| ResolvedOrder::for_node(state, node_id));
        let Some(order) = order.filter(|order| self.sent_order != Some(order.key())) else {
            return Ok(());
        };
        self.sent_order = Some(order.key());
        let refusal = order.refusal_if_unsupported(context);
        if let Some(refusal) = refusal.await {
            return acknowledge(context, node_id, refusal).await;
        }
        match order.to_wire(context).await {
            Ok(desired) => send_message(out, OutgoingMessage::Desired(desired)).await,
            Err(error) => {
                let node = node_id.to_prefixed_string();
                tracing::error!("cannot read the version for {node}: {error}");
                Ok(())
            }
        }
    }
}

/// How often a node is reminded to renew a certificate that is due.
fn renewal_reminder_interval(context: &NodeServiceContext) -> Duration {
    Duration::from_millis(context.trust.lifetime.lifetime_ms / 12).min(Duration::from_secs(600))
}
