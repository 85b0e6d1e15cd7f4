//! Handles the CAs, certificate renewals and gossip keys that a manager sends in a session.

use std::time::Duration;

use krakend_proto::node::node_message::Message as Outbound;
use krakend_proto::node::{self as wire, NodeMessage};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::ManagerSession;
use crate::session::SessionEndReason;
use crate::session::gossip::Membership;
use crate::session::state::SessionState;
use crate::store::GossipKeys;
use crate::trust::renew;

impl ManagerSession<'_> {
    /// Replaces the trusted CAs and lease keys, so those no longer sent are distrusted.
    pub(super) fn on_trust(&mut self, trust: &wire::Trust, state: &mut SessionState) {
        let first = self.node.time.set(trust.time_ms);
        if first || !self.node.lease.is_valid() {
            self.node.lease.check_clock(trust.time_ms);
        }
        let keys = trust.lease_verifying_keys.iter();
        let keys: Option<Vec<_>> = keys.map(|key| key.as_ref().try_into().ok()).collect();
        let Some(keys) = keys.filter(|keys| !keys.is_empty() && !trust.ca_pem.is_empty()) else {
            tracing::error!("the manager at {} sent no usable authorities", self.address);
            return;
        };
        let changed = self.node.store.update_enrollment(|enrollment| {
            enrollment.ca_pem.clone_from(&trust.ca_pem);
            enrollment.lease_verifying_key = keys[0];
            enrollment.lease_verifying_keys = keys;
        });
        match changed {
            Ok(Some(enrollment)) => self.enrollment = enrollment,
            Ok(None) => {}
            Err(error) => tracing::error!("cannot save the group's CA certificates: {error}"),
        }
        let busy = state.renewing.as_ref().is_some_and(|it| !it.is_finished());
        if trust.renew && !busy {
            state.renewing = Some(self.spawn_renewal(trust.spread_ms, state.out.clone()));
        }
    }

    /// Renews the certificate over this connection. The manager then requests a new session, which uses it.
    fn spawn_renewal(&self, spread_ms: u64, out: mpsc::Sender<NodeMessage>) -> JoinHandle<()> {
        let (store, client) = (self.node.store.clone(), self.connection.client.clone());
        let delay = Duration::from_millis(rand::random_range(0..=spread_ms));
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            match renew(&store, client).await {
                Ok(certificate_pem) => {
                    tracing::info!("the node's certificate is renewed");
                    let stored = wire::CertificateKept { certificate_pem };
                    let message = Some(Outbound::CertificateKept(stored));
                    let _ = out.send(NodeMessage { message }).await;
                }
                Err(error) => tracing::warn!("cannot renew the node's certificate: {error}"),
            }
        })
    }

    /// Installs and persists the gossip keys before acknowledging them, so that other members can rely on them.
    pub(super) fn on_keys(
        &self,
        ring: &wire::KeyRing,
        state: &SessionState,
    ) -> Result<(), SessionEndReason> {
        let Some(keys) = GossipKeys::from_wire(ring) else {
            tracing::error!(
                "the manager at {} sent an unusable gossip key ring",
                self.address
            );
            return Ok(());
        };
        if let (Some(membership), Some(ring)) =
            (self.membership.and_then(Membership::gossip), keys.ring())
        {
            membership.gossip().set_keys(ring);
        }
        self.node.limiter.set_keys(&keys);
        if let Err(error) = self.node.store.set_gossip_keys(&keys) {
            tracing::error!("cannot save the gossip keys: {error}");
            return Ok(());
        }
        let revision = ring.revision;
        state.send(Outbound::KeyringHeld(wire::KeyringHeld { revision }))
    }
}
