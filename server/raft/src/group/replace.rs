//! Replaces the id of a manager whose log was damaged. The manager rejoins as a learner under a new id, and once it has caught
//! up, the leader swaps the two ids in one membership change. The number of voters never drops.

use std::{collections::BTreeSet, sync::Weak, time::Duration};

use krakend_storage::GrantMember;
use openraft::{ChangeMembers, async_runtime::WatchReceiver};

use super::{AlarmKind, GroupInner, membership::await_change};
use crate::{
    error::MembershipError,
    network::{MembershipChange, PeerRequestError, ReplaceMemberReply, ReplaceMemberRequest},
    rt::{self, Instant},
    types::{GroupMember, MemberId},
};

const RETRY_DELAY: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(40);
/// Only one in this many failed attempts is logged.
const ATTEMPTS_PER_LOG_LINE: u32 = 5;
/// A learner that is at most this many entries behind counts as caught up.
const MAX_CAUGHT_UP_LAG: u64 = 1000;

/// Requests the replacement of this manager's old ids, retrying until the group has performed it.
pub(super) async fn run(inner: Weak<GroupInner>, peers: Vec<String>) {
    let mut attempts = 0u32;
    loop {
        let Some(inner) = inner.upgrade() else { return };
        let Some(old) = inner.local.identity().replaces.first().cloned() else {
            inner.alarms.clear(AlarmKind::ReplacingOldId);
            return;
        };
        match inner.request_replacement(&peers, &old).await {
            Ok(()) => {
                let saved = inner
                    .local
                    .update_identity(|identity| identity.replaces.retain(|it| *it != old));
                match saved {
                    Ok(()) => {
                        tracing::info!(old = %old.manager_id, "this manager has taken the place of its old id");
                        continue;
                    }
                    Err(error) => tracing::error!(%error, "cannot save the identity"),
                }
            }
            Err(reason) => {
                let message = format!(
                    "the log of this manager was damaged; it waits to take the place of manager {} under its new id: {reason}",
                    old.manager_id
                );
                if attempts.is_multiple_of(ATTEMPTS_PER_LOG_LINE) {
                    tracing::warn!("{message}");
                }
                inner.alarms.raise(AlarmKind::ReplacingOldId, message);
            }
        }
        drop(inner);
        attempts = attempts.wrapping_add(1);
        rt::sleep(RETRY_DELAY).await;
    }
}

impl GroupInner {
    async fn request_replacement(&self, peers: &[String], old: &GrantMember) -> Result<(), String> {
        let identity = self.local.identity();
        let request = ReplaceMemberRequest {
            old: old.clone(),
            id: MemberId(identity.manager_id),
            store_id: identity.store_id,
            node: self.local.node().clone(),
        };
        let mut reasons = Vec::new();
        for address in peers {
            let response: Result<ReplaceMemberReply, PeerRequestError> = self
                .peers
                .send(
                    address,
                    None,
                    &request,
                    REQUEST_TIMEOUT,
                    |mut client, request| async move { client.replace(request).await },
                )
                .await;
            match response {
                Ok(ReplaceMemberReply::Done) => return Ok(()),
                Ok(ReplaceMemberReply::Failed(error)) => reasons.push(error.to_string()),
                Err(error) => reasons.push(error.to_string()),
            }
        }
        reasons.sort();
        reasons.dedup();
        Err(reasons.join("; "))
    }

    /// Handles a manager's request to replace its old id, forwarding it to the leader if necessary.
    pub(crate) async fn handle_replace(&self, request: ReplaceMemberRequest) -> ReplaceMemberReply {
        match self.change(MembershipChange::Replace(request)).await {
            Ok(()) => ReplaceMemberReply::Done,
            Err(error) => ReplaceMemberReply::Failed(error),
        }
    }

    /// Advances the replacement as far as currently possible. Safe to repeat, because each call starts from the current
    /// membership.
    pub(super) async fn replace(
        &self,
        request: ReplaceMemberRequest,
    ) -> Result<(), MembershipError> {
        let (old, id) = (MemberId(request.old.manager_id), request.id);
        let known = self.find_member(old);
        if known.is_some_and(|known| known.store_id != request.old.store_id) {
            return Err(MembershipError::Wiped(old.0));
        }
        if self.is_reachable(old) {
            return Err(MembershipError::StillThere(old.0));
        }
        if self.find_member(id).is_none() {
            let member = GroupMember {
                node: request.node,
                store_id: request.store_id,
            };
            self.check_not_removed(id).await?;
            await_change(self.raft.add_learner(id, member, false)).await?;
        }
        let voters = self.voters();
        if voters.contains(&id) {
            return self.remove_old(old, &voters).await;
        }
        self.check_caught_up(id)?;
        self.check_quorum_without(old, &voters)?;
        let mut new_voters = voters;
        new_voters.remove(&old);
        new_voters.insert(id);
        let change = ChangeMembers::ReplaceAllVoters(new_voters);
        await_change(self.raft.change_membership(change, false)).await?;
        self.remove_old(old, &self.voters()).await
    }

    /// Removes the old id if it is still a learner, or a voter alongside the new id.
    async fn remove_old(
        &self,
        old: MemberId,
        voters: &BTreeSet<MemberId>,
    ) -> Result<(), MembershipError> {
        if self.find_member(old).is_none() {
            return Ok(());
        }
        if voters.contains(&old) {
            self.check_quorum_without(old, voters)?;
        }
        self.remove(old).await
    }

    pub(super) fn check_caught_up(&self, id: MemberId) -> Result<(), MembershipError> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let replication = metrics.replication.as_ref().and_then(|it| it.get(&id));
        let matched = replication.copied().flatten().map(|it| it.index);
        let behind = last.saturating_sub(matched.unwrap_or(0));
        match matched {
            Some(_) if behind <= MAX_CAUGHT_UP_LAG => Ok(()),
            _ => Err(MembershipError::CatchingUp { id: id.0, behind }),
        }
    }

    /// Checks that a majority of the current voters is reachable without `old`. The change needs that majority to commit, and the
    /// old id never acknowledges anything.
    fn check_quorum_without(
        &self,
        old: MemberId,
        voters: &BTreeSet<MemberId>,
    ) -> Result<(), MembershipError> {
        let others = voters.iter().filter(|id| **id != old);
        let remaining = others.clone().count();
        let reachable = others.filter(|id| self.is_reachable(**id)).count();
        if reachable <= voters.len() / 2 {
            return Err(MembershipError::QuorumAtRisk {
                id: old.0,
                reachable,
                remaining,
            });
        }
        Ok(())
    }

    /// Whether a member acknowledged a recent heartbeat. Always `false` unless this manager is the leader.
    pub(super) fn is_reachable(&self, id: MemberId) -> bool {
        let status = self.status();
        let member = status.members.iter().find(|it| it.id == id.0);
        member.is_some_and(|it| it.reachable == Some(true))
    }

    /// Waits until the group has admitted this manager under its new id.
    pub(super) async fn wait_for_readmission(&self) {
        let started = Instant::now();
        let reason = "asking the others to admit it under its new id";
        self.waiting_reason.send_replace(Some(reason.into()));
        while !self.is_member(self.local.identity().manager_id) {
            rt::sleep(super::inner::RETRY_DELAY).await;
        }
        self.waiting_reason.send_replace(None);
        tracing::info!(
            took_ms = started.elapsed().as_millis() as u64,
            "the group has let this manager in under its new id"
        );
    }
}
