//! Joins and leaves the gossip pool and the shared rate limits as the node gains and loses its lease.

use std::ops::Range;
use std::time::Duration;

use krakend_gossip::ClusterHint;
use tokio::sync::watch;

use super::connector::{LeaderConnector, NodePhase};
use crate::cluster::{GossipMembership, query_known_members};
use crate::store::NodeEnrollment;

const GOSSIP_LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// The range of the random delay between attempts to join gossip during a session.
const GOSSIP_RETRY_DELAY: Range<Duration> = Duration::from_secs(10)..Duration::from_secs(30);

/// The node's part in the cluster, which it has only while its lease is valid.
pub enum Membership {
    Gossip(GossipMembership),
    /// Gossip is turned off, so only the session shows that the node is alive.
    SessionOnly,
}

impl Membership {
    pub fn gossip(&self) -> Option<&GossipMembership> {
        match self {
            Self::Gossip(membership) => Some(membership),
            Self::SessionOnly => None,
        }
    }
}

impl LeaderConnector {
    /// Keeps trying to join gossip during a session, because the earlier failure may have been transient.
    pub(super) async fn retry_join(
        &self,
        enrollment: &NodeEnrollment,
        managers: &[String],
    ) -> Membership {
        loop {
            tokio::time::sleep(rand::random_range(GOSSIP_RETRY_DELAY)).await;
            let may_join = self.lease.is_valid() && *self.phase.borrow() == NodePhase::Running;
            if may_join && let Some(joined) = self.join(enrollment, managers).await {
                return joined;
            }
        }
    }

    pub(super) async fn join(
        &self,
        enrollment: &NodeEnrollment,
        managers: &[String],
    ) -> Option<Membership> {
        let keys = match self.store.gossip_keys() {
            Ok(keys) => keys?,
            Err(error) => {
                self.warn_throttled(error.to_string());
                return None;
            }
        };
        let id = enrollment.node_id.0;
        if !self.settings.gossip {
            self.limiter.set_keys(&keys);
            self.limiter
                .join_without_gossip(&self.settings, id, *self.local_ip.lock());
            return Some(Membership::SessionOnly);
        }
        match GossipMembership::start(&self.settings, &self.store, id, &keys, managers).await {
            Ok(membership) => {
                self.limiter.set_keys(&keys);
                self.limiter.join(&self.settings, membership.gossip());
                self.status
                    .update(|s| s.gossip = Some(membership.gossip().clone()));
                Some(Membership::Gossip(membership))
            }
            Err(error) => {
                self.warn_throttled(error.to_string());
                None
            }
        }
    }

    /// Subscribes to gossip's leader hint. Without a membership, the hint is empty and never changes.
    pub(super) fn hint(&self, membership: Option<&Membership>) -> watch::Receiver<ClusterHint> {
        match membership.and_then(Membership::gossip) {
            Some(membership) => membership.hint(),
            None => watch::channel(ClusterHint::default()).1,
        }
    }

    /// Queries gossip members for the managers' addresses. A non-member does this when it reaches no manager, because all the
    /// managers that it knows may have moved.
    pub(super) async fn query_hint(
        &self,
        enrollment: &NodeEnrollment,
        managers: &[String],
    ) -> ClusterHint {
        let Ok(Some(keys)) = self.store.gossip_keys() else {
            return ClusterHint::default();
        };
        let id = enrollment.node_id.0;
        let result = query_known_members(&self.settings, &self.store, id, &keys).await;
        let mut hint = result.unwrap_or_else(|error| {
            tracing::debug!("no member was asked for the managers: {error}");
            ClusterHint::default()
        });
        // Keep the known managers too, because the members' list may be older.
        for manager in managers {
            if !hint.managers.contains(manager) {
                hint.managers.push(manager.clone());
            }
        }
        hint
    }

    /// Announces the withdrawal in gossip, because the free version does not take part in the cluster.
    pub(super) async fn withdraw(&self, membership: Option<Membership>) {
        self.limiter.withdraw();
        let Some(membership) = membership else { return };
        self.status.update(|status| status.gossip = None);
        if let Some(membership) = membership.gossip() {
            membership
                .gossip()
                .clone()
                .withdraw(GOSSIP_LEAVE_TIMEOUT)
                .await;
        }
        tracing::warn!(
            "left the cluster: the free version keeps serving, without rollouts or statistics; retrying the join automatically"
        );
    }
}
