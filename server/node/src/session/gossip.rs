use std::ops::Range;
use std::time::Duration;

use krakend_gossip::ClusterHint;
use tokio::sync::watch;

use super::connector::{LeaderConnector, NodePhase};
use crate::cluster::{GossipMembership, query_known_members};
use crate::store::NodeEnrollment;

const GOSSIP_LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two attempts to join gossip while a session lasts.
const GOSSIP_RETRY_DELAY: Range<Duration> = Duration::from_secs(10)..Duration::from_secs(30);

/// The node's place in gossip, for as long as it has a lease.
impl LeaderConnector {
    /// What kept this node out of gossip may be over while the session lasts.
    pub(super) async fn retry_join_gossip(
        &self,
        enrollment: &NodeEnrollment,
        managers: &[String],
    ) -> GossipMembership {
        loop {
            tokio::time::sleep(rand::random_range(GOSSIP_RETRY_DELAY)).await;
            let may_join = self.lease.is_valid() && *self.phase.borrow() == NodePhase::Running;
            if may_join && let Some(joined) = self.join_gossip(enrollment, managers).await {
                return joined;
            }
        }
    }

    pub(super) async fn join_gossip(
        &self,
        enrollment: &NodeEnrollment,
        managers: &[String],
    ) -> Option<GossipMembership> {
        let keys = match self.store.gossip_keys() {
            Ok(keys) => keys?,
            Err(error) => {
                self.warn_throttled(error.to_string());
                return None;
            }
        };
        let id = enrollment.node_id.0;
        match GossipMembership::start(&self.settings, &self.store, id, &keys, managers).await {
            Ok(membership) => {
                self.status
                    .update(|s| s.gossip = Some(membership.gossip().clone()));
                Some(membership)
            }
            Err(error) => {
                self.warn_throttled(error.to_string());
                None
            }
        }
    }

    /// The gossip's hint; without gossip one that never changes.
    pub(super) fn hint(
        &self,
        membership: Option<&GossipMembership>,
    ) -> watch::Receiver<ClusterHint> {
        match membership {
            Some(membership) => membership.hint(),
            None => watch::channel(ClusterHint::default()).1,
        }
    }

    /// What members say to a node that is none and finds no manager where they were: those that it knew may all have moved.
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
        // What members believe may be older than what this node knows.
        for manager in managers {
            if !hint.managers.contains(manager) {
                hint.managers.push(manager.clone());
            }
        }
        hint
    }

    /// The free version is no member: says in gossip that it withdraws, and carries no order out.
    pub(super) async fn withdraw_from_gossip(&self, membership: Option<GossipMembership>) {
        let Some(membership) = membership else { return };
        self.status.update(|status| status.gossip = None);
        self.applier.clear_pending_order();
        membership
            .gossip()
            .clone()
            .withdraw(GOSSIP_LEAVE_TIMEOUT)
            .await;
        tracing::warn!(
            "left the cluster: the free version keeps serving the last good configuration, without updates or statistics; retrying the join automatically"
        );
    }
}
