//! Membership changes and leadership transfer, with the checks that protect the quorum.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{
    ChangeMembers,
    async_runtime::WatchReceiver,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
};
use uuid::Uuid;

use super::{GroupInner, inner::RETRY_DELAY};
use crate::{
    error::MembershipError,
    network::{JoinReply, JoinRequest, MembershipChange, MembershipChangeReply},
    rt::{self, Instant},
    types::{GroupMember, ManagerNode, MemberId, TypeConfig},
};

/// Timeout of one membership change. If a learner does not catch up within it, the change is retried.
pub const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

impl GroupInner {
    /// Changes the membership, forwarding the request to the leader if necessary.
    pub(super) async fn change(&self, change: MembershipChange) -> Result<(), MembershipError> {
        let deadline = Instant::now() + MEMBERSHIP_CHANGE_TIMEOUT;
        self.change_until(change, deadline).await
    }

    /// Like [`Self::change`], with an explicit deadline. A change that is in progress at the deadline may still take effect.
    pub(super) async fn change_until(
        &self,
        change: MembershipChange,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        loop {
            let reply = if self.is_leader() {
                let result = rt::timeout_at(deadline, self.handle_change(change.clone()));
                result.await.unwrap_or_else(|_| {
                    let reason = "it timed out".into();
                    MembershipChangeReply::Failed(MembershipError::Indeterminate(reason))
                })
            } else {
                self.forward_change(&change, deadline).await
            };
            match reply {
                MembershipChangeReply::Done => return Ok(()),
                MembershipChangeReply::Failed(error) => return Err(error),
                MembershipChangeReply::NotLeader if Instant::now() + RETRY_DELAY >= deadline => {
                    return Err(MembershipError::NoLeader);
                }
                MembershipChangeReply::NotLeader => rt::sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn forward_change(
        &self,
        change: &MembershipChange,
        deadline: Instant,
    ) -> MembershipChangeReply {
        let Some((leader, member)) = self.remote_leader() else {
            return MembershipChangeReply::NotLeader;
        };
        let response = self
            .peers
            .send(
                &member.node.raft_address,
                Some((leader, member.store_id)),
                change,
                deadline.saturating_duration_since(Instant::now()),
                |mut client, request| async move { client.change(request).await },
            )
            .await;
        match response {
            Ok(reply) => reply,
            Err(crate::network::PeerRequestError::Unknown { reason, .. }) => {
                MembershipChangeReply::Failed(MembershipError::Indeterminate(reason))
            }
            Err(_) => MembershipChangeReply::NotLeader,
        }
    }

    /// Performs a membership change if this manager is the leader.
    pub(crate) async fn handle_change(&self, change: MembershipChange) -> MembershipChangeReply {
        if !self.is_leader() {
            return MembershipChangeReply::NotLeader;
        }
        let result = match change {
            MembershipChange::AddLearner { id, store_id, node } => {
                self.add_learner(id, GroupMember { node, store_id }).await
            }
            MembershipChange::Promote(id) => self.promote(id).await,
            MembershipChange::Remove(id) => self.remove(id).await,
            MembershipChange::Replace(request) => self.replace(request).await,
            MembershipChange::Transfer(id) => self.transfer(id).await,
            MembershipChange::FinishJoint => self.finish_joint().await,
            MembershipChange::Move { id, node } => self.set_node(id, node).await,
        };
        match result {
            Ok(()) => MembershipChangeReply::Done,
            Err(MembershipError::NoLeader) => MembershipChangeReply::NotLeader,
            Err(error) => MembershipChangeReply::Failed(error),
        }
    }

    async fn add_learner(&self, id: MemberId, member: GroupMember) -> Result<(), MembershipError> {
        match self.find_member(id) {
            Some(known) if known.store_id != member.store_id => {
                return Err(MembershipError::Wiped(id.0));
            }
            Some(known) if known == member => return Ok(()),
            Some(_) => {}
            None => self.check_not_removed(id).await?,
        }
        let added = self.raft.add_learner(id, member, true);
        await_change(added).await
    }

    /// Rejects an id that was removed, because its join request may predate the removal. First waits until the latest membership
    /// entry is applied, since removals are recorded only then.
    pub(super) async fn check_not_removed(&self, id: MemberId) -> Result<(), MembershipError> {
        let newest = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.log_id().map_or(0, |it| it.index)
        };
        let mut applied = self.shared.applied();
        let reached = applied.wait_for(|applied| *applied >= newest);
        match rt::timeout(MEMBERSHIP_CHANGE_TIMEOUT, reached).await {
            Ok(Ok(_)) if self.shared.read().state.is_removed_manager(id.0) => {
                Err(MembershipError::Removed(id.0))
            }
            Ok(Ok(_)) => Ok(()),
            _ => Err(MembershipError::NoLeader),
        }
    }

    async fn promote(&self, id: MemberId) -> Result<(), MembershipError> {
        if self.find_member(id).is_none() {
            return Err(MembershipError::NoSuchManager(id.0));
        }
        if self.voters().contains(&id) {
            return Ok(());
        }
        self.check_promotable(id).await?;
        let change = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
        await_change(self.raft.change_membership(change, false)).await
    }

    /// Rejects promoting a learner that is unreachable or far behind, because every write might then have to wait for it. If the
    /// check passes, the reachable voters remain a majority after the promotion.
    async fn check_promotable(&self, id: MemberId) -> Result<(), MembershipError> {
        let deadline = Instant::now() + self.reachability_timeout();
        loop {
            let result = if self.is_reachable(id) {
                self.check_caught_up(id)
            } else {
                Err(MembershipError::Silent(id.0))
            };
            if result.is_ok() || Instant::now() >= deadline {
                return result;
            }
            rt::sleep(RETRY_DELAY).await;
        }
    }

    /// How long to wait before treating a member as unreachable. A new leader has not received any heartbeat responses yet.
    fn reachability_timeout(&self) -> Duration {
        2 * self.timers.election_max()
    }

    /// Leaves a joint membership by switching to its new voter set.
    async fn finish_joint(&self) -> Result<(), MembershipError> {
        let change = ChangeMembers::AddVoterIds(BTreeSet::new());
        await_change(self.raft.change_membership(change, false)).await
    }

    /// Updates a member's name and addresses. Its id and store id stay the same, so this cannot make two managers act as one
    /// member.
    async fn set_node(&self, id: MemberId, node: ManagerNode) -> Result<(), MembershipError> {
        let known = self
            .find_member(id)
            .ok_or(MembershipError::NoSuchManager(id.0))?;
        if known.node == node {
            return Ok(());
        }
        let member = GroupMember {
            node: node.clone(),
            store_id: known.store_id,
        };
        let change = ChangeMembers::SetNodes(BTreeMap::from([(id, member)]));
        await_change(self.raft.change_membership(change, true)).await?;
        self.local.record_address(id, None, node);
        Ok(())
    }

    pub(super) async fn remove(&self, id: MemberId) -> Result<(), MembershipError> {
        if self.find_member(id).is_none() {
            return Err(MembershipError::NoSuchManager(id.0));
        }
        let voters = self.voters();
        // A leader does not remove itself. It transfers leadership, and its successor performs the removal.
        if id == self.local.id() && voters.len() > 1 {
            let successor = self.successor().ok_or(MembershipError::NoLeader)?;
            self.transfer(successor).await?;
            return Err(MembershipError::NoLeader);
        }
        if !voters.contains(&id) {
            let change = ChangeMembers::RemoveNodes(BTreeSet::from([id]));
            return await_change(self.raft.change_membership(change, false)).await;
        }
        if voters.len() == 1 {
            return Err(MembershipError::LastVoter(id.0));
        }
        self.check_quorum_after_removal(id).await?;
        let change = ChangeMembers::RemoveVoters(BTreeSet::from([id]));
        await_change(self.raft.change_membership(change, false)).await
    }

    /// Rejects removing a voter unless a majority of the remaining voters is reachable.
    async fn check_quorum_after_removal(&self, id: MemberId) -> Result<(), MembershipError> {
        let deadline = Instant::now() + self.reachability_timeout();
        loop {
            let members = self.status().members;
            let rest = members.iter().filter(|it| it.voter && it.id != id.0);
            let remaining = rest.clone().count();
            let reachable = rest.filter(|it| it.reachable == Some(true)).count();
            if reachable > remaining / 2 {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(MembershipError::QuorumAtRisk {
                    id: id.0,
                    reachable,
                    remaining,
                });
            }
            rt::sleep(RETRY_DELAY).await;
        }
    }

    /// Transfers leadership to a voter and waits until that voter leads.
    pub(super) async fn transfer(&self, to: MemberId) -> Result<(), MembershipError> {
        if to == self.local.id() {
            return Ok(());
        }
        if !self.voters().contains(&to) {
            return Err(MembershipError::NoSuchManager(to.0));
        }
        self.raft
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(|error| MembershipError::Refused(error.to_string()))?;
        let mut leadership = self.leadership.subscribe();
        let moved = leadership.wait_for(|now| now.leader == Some(to.0));
        match rt::timeout(3 * self.timers.election_max(), moved).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(MembershipError::Indeterminate(format!(
                "manager {to} did not take the leadership"
            ))),
        }
    }

    /// Picks the voter that this leader should transfer leadership to, preferring reachable voters and then the longest log.
    pub(super) fn successor(&self) -> Option<MemberId> {
        let members = self.status().members.into_iter();
        members
            .filter(|it| it.voter && it.id != self.local.id().0 && it.reachable.is_some())
            .max_by_key(|it| (it.reachable, it.matched))
            .map(|it| MemberId(it.id))
    }

    /// Adds a manager that has the group's certificate as a learner. The leader promotes it once it has been stable for a while.
    pub(crate) async fn handle_join(&self, request: JoinRequest) -> JoinReply {
        let id = MemberId(request.manager_id);
        if let Err(error) = self.check_address(id.0, &request.node.raft_address).await {
            return JoinReply::Failed(super::form::wrong_address_error(&request.node, error));
        }
        let add = MembershipChange::AddLearner {
            id,
            store_id: request.store_id,
            node: request.node,
        };
        match self.change(add).await {
            Ok(()) => JoinReply::Joined,
            Err(error) => JoinReply::Failed(error),
        }
    }

    pub(super) fn find_member(&self, id: MemberId) -> Option<GroupMember> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.get_node(&id).cloned()
    }

    pub(super) fn voters(&self) -> BTreeSet<MemberId> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.voter_ids().collect()
    }

    /// Whether `id` is in the latest membership entry of the local log, committed or not.
    pub(crate) fn is_member(&self, id: Uuid) -> bool {
        self.find_member(MemberId(id)).is_some()
    }

    pub(super) fn only_self(&self) -> BTreeMap<MemberId, GroupMember> {
        BTreeMap::from([(self.local.id(), self.local.member())])
    }
}

pub(super) async fn await_change<T>(
    change: impl Future<Output = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>>,
) -> Result<(), MembershipError> {
    match rt::timeout(MEMBERSHIP_CHANGE_TIMEOUT, change).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
            Err(MembershipError::NoLeader)
        }
        // A new leader accepts no change until it has committed an entry of its own term, so the caller retries.
        Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::UncommittedLeaderLog(_),
        )))) => Err(MembershipError::NoLeader),
        Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => {
            Err(MembershipError::Refused(error.to_string()))
        }
        Ok(Err(error)) => Err(MembershipError::Indeterminate(error.to_string())),
        Err(_) => Err(MembershipError::Indeterminate(format!(
            "it took more than {MEMBERSHIP_CHANGE_TIMEOUT:?}"
        ))),
    }
}
