use std::ops::Range;
use std::time::Duration;

use krakend_gossip::ClusterHint;
use tokio::sync::watch;

use super::follow::{Follower, Phase};
use crate::cluster::{Membership, ask_remembered};
use crate::store::Enrolled;

const GOSSIP_LEAVE_WITHIN: Duration = Duration::from_secs(1);
/// Between two attempts to join gossip while a session lasts.
const GOSSIP_AGAIN: Range<Duration> = Duration::from_secs(10)..Duration::from_secs(30);

/// The node's place in gossip, for as long as it has a lease.
impl Follower {
    /// What kept this node out of gossip may be over while the session lasts.
    pub(super) async fn join_gossip_late(
        &self,
        enrolled: &Enrolled,
        managers: &[String],
    ) -> Membership {
        loop {
            tokio::time::sleep(rand::random_range(GOSSIP_AGAIN)).await;
            let may_join = self.lease.is_valid() && *self.phase.borrow() == Phase::Running;
            if may_join && let Some(joined) = self.join_gossip(enrolled, managers).await {
                return joined;
            }
        }
    }

    pub(super) async fn join_gossip(
        &self,
        enrolled: &Enrolled,
        managers: &[String],
    ) -> Option<Membership> {
        let keys = match self.store.gossip_keys() {
            Ok(keys) => keys?,
            Err(error) => {
                self.say(error.to_string());
                return None;
            }
        };
        let id = enrolled.node_id.0;
        match Membership::start(&self.settings, &self.store, id, &keys, managers).await {
            Ok(membership) => {
                self.status
                    .update(|s| s.gossip = Some(membership.gossip().clone()));
                Some(membership)
            }
            Err(error) => {
                self.say(error.to_string());
                None
            }
        }
    }

    /// The gossip's hint; without gossip one that never changes.
    pub(super) fn hint(&self, membership: Option<&Membership>) -> watch::Receiver<ClusterHint> {
        match membership {
            Some(membership) => membership.hint(),
            None => watch::channel(ClusterHint::default()).1,
        }
    }

    /// What members say to a node that is none and finds no manager where they were: those that it knew may all have moved.
    pub(super) async fn hint_from_outside(
        &self,
        enrolled: &Enrolled,
        managers: &[String],
    ) -> ClusterHint {
        let Ok(Some(keys)) = self.store.gossip_keys() else {
            return ClusterHint::default();
        };
        let id = enrolled.node_id.0;
        let asked = ask_remembered(&self.settings, &self.store, id, &keys).await;
        let mut hint = asked.unwrap_or_else(|error| {
            tracing::debug!("no member was asked for the managers: {error}");
            ClusterHint::default()
        });
        // What members believe may be older than what this node knows.
        for known in managers {
            if !hint.managers.contains(known) {
                hint.managers.push(known.clone());
            }
        }
        hint
    }

    /// The free version is no member: says in gossip that it withdraws, and carries no order out.
    pub(super) async fn leave_pool(&self, membership: Option<Membership>) {
        let Some(membership) = membership else { return };
        self.status.update(|status| status.gossip = None);
        self.applier.forget_order();
        membership
            .gossip()
            .clone()
            .withdraw(GOSSIP_LEAVE_WITHIN)
            .await;
        tracing::warn!(
            "left the cluster: the free version keeps serving the last good configuration, without updates or statistics; retrying the join automatically"
        );
    }
}
