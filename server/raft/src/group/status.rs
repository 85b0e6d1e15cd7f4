//! Derives the group's status from Raft's metrics, and watches for leadership changes and fatal errors.

use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use openraft::{Instant as _, ServerState, async_runtime::WatchReceiver};
use uuid::Uuid;

use super::GroupInner;
use crate::{
    network::{MemberProgress, MemberProgressReply, PeerRequestError, WrongAddress},
    rt,
    types::{ManagerNode, MemberId},
};

/// The current leader and term, as known to this manager.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeadershipStatus {
    pub leader: Option<Uuid>,
    pub term: u64,
    pub is_me: bool,
}

/// A manager's current role in the Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    Leader,
    Follower,
    Candidate,
    /// Receives the log but does not vote. A manager that has no group yet also has this role.
    Learner,
    Stopped,
}

/// The group as this manager sees it.
#[derive(Clone, Debug)]
pub struct GroupStatus {
    pub leader: Option<Uuid>,
    pub term: u64,
    pub role: RaftRole,
    pub last_log_index: Option<u64>,
    pub committed: Option<u64>,
    pub applied: Option<u64>,
    /// The last entry in the newest snapshot file.
    pub snapshot: Option<u64>,
    /// Index of the last entry that was purged from the log.
    pub purged: Option<u64>,
    /// Whether the membership is joint, because a voter change is in progress or was interrupted.
    pub joint: bool,
    /// Whether this manager counts towards every quorum. During its promotion it counts towards only one of the two.
    pub is_full_voter: bool,
    pub members: Vec<MemberStatus>,
}

/// The status of one member of the group.
#[derive(Clone, Debug)]
pub struct MemberStatus {
    pub id: Uuid,
    pub node: ManagerNode,
    pub voter: bool,
    /// The highest index known to be replicated to this member. Only the leader knows this.
    pub matched: Option<u64>,
    /// Whether the member acknowledged a recent heartbeat. Only the leader knows this.
    pub reachable: Option<bool>,
    /// The name and addresses that the member advertises, if they differ from `node`.
    pub moved: Option<ManagerNode>,
    /// Whether `moved` is this manager's own address, and no peer has reached it there yet.
    pub is_move_unverified: bool,
    /// An address that the member advertises, but that failed verification and is not used.
    pub wrong_address: Option<WrongAddress>,
    /// Why this manager's latest call to the member got no response, if the call was within the last 15 s.
    pub last_error: Option<String>,
}

impl GroupInner {
    pub(super) fn status(&self) -> GroupStatus {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_leader = metrics.state == ServerState::Leader;
        let ack_timeout = self.timers.ack_timeout();
        let membership = metrics.membership_config.membership();
        let voters: Vec<MemberId> = membership.voter_ids().collect();
        let checks = &self.local.address_checks;
        let member = |(id, member): (&MemberId, &crate::types::GroupMember)| {
            let is_me = *id == metrics.id;
            let replicated = metrics.replication.as_ref().and_then(|it| it.get(id));
            let acked = metrics.heartbeat.as_ref().and_then(|it| it.get(id));
            let reachable = acked
                .copied()
                .flatten()
                .is_some_and(|at| at.elapsed() <= ack_timeout);
            MemberStatus {
                id: id.0,
                node: member.node.clone(),
                voter: voters.contains(id),
                matched: match (is_leader, is_me) {
                    (true, true) => metrics.last_log_index,
                    (true, false) => replicated.copied().flatten().map(|it| it.index),
                    (false, _) => None,
                },
                reachable: is_leader.then_some(is_me || reachable),
                moved: if is_me {
                    let own_node = self.local.node();
                    (*own_node != member.node).then(|| own_node.clone())
                } else {
                    self.local.address_book.moved(*id, member)
                },
                is_move_unverified: is_me
                    && self.local.node().raft_address != member.node.raft_address
                    && membership.nodes().count() > 1
                    && !checks.has_passed(*id),
                wrong_address: checks.failure(*id, rt::Instant::now()),
                last_error: self
                    .local
                    .unresponsive_peers
                    .reason(*id, rt::Instant::now()),
            }
        };
        GroupStatus {
            leader: metrics.current_leader.map(|it| it.0),
            term: metrics.current_term,
            role: role(metrics.state),
            last_log_index: metrics.last_log_index,
            committed: metrics.local_committed.map(|it| it.index),
            applied: metrics.last_applied.map(|it| it.index),
            snapshot: metrics.snapshot.map(|it| it.index),
            purged: metrics.purged.map(|it| it.index),
            joint: membership.get_joint_config().len() > 1,
            is_full_voter: voters.contains(&metrics.id)
                && membership
                    .get_joint_config()
                    .iter()
                    .all(|it| it.contains(&metrics.id)),
            members: membership.nodes().map(member).collect(),
        }
    }

    /// Returns the status, adding the members' progress and reachability from the leader if that is another manager and it
    /// responds in time.
    pub(super) async fn observed_status(&self, timeout: Duration) -> GroupStatus {
        let mut status = self.status();
        let Some((leader, member)) = self.remote_leader() else {
            return status;
        };
        let response: Result<MemberProgressReply, PeerRequestError> = self
            .peers
            .send(
                &member.node.raft_address,
                Some((leader, member.store_id)),
                &(),
                timeout,
                |mut client, request| async move { client.observe(request).await },
            )
            .await;
        let Ok(MemberProgressReply {
            members: Some(progress),
            last_log_index,
        }) = response
        else {
            return status;
        };
        status.last_log_index = status.last_log_index.max(last_log_index);
        for member in &mut status.members {
            if let Some(progress) = progress.iter().find(|it| it.id.0 == member.id) {
                member.matched = progress.matched;
                member.reachable = Some(progress.reachable);
            }
        }
        status
    }

    pub(crate) fn handle_observe(&self) -> MemberProgressReply {
        if !self.is_leader() {
            return MemberProgressReply::default();
        }
        let status = self.status();
        let progress = status.members.iter().map(|it| MemberProgress {
            id: MemberId(it.id),
            matched: it.matched,
            reachable: it.reachable == Some(true),
        });
        MemberProgressReply {
            members: Some(progress.collect()),
            last_log_index: status.last_log_index,
        }
    }

    pub(super) fn current_leadership(&self) -> LeadershipStatus {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        LeadershipStatus {
            leader: metrics.current_leader.map(|it| it.0),
            term: metrics.vote.leader_id.term,
            is_me: metrics.state == ServerState::Leader,
        }
    }
}

fn role(state: ServerState) -> RaftRole {
    match state {
        ServerState::Leader => RaftRole::Leader,
        ServerState::Follower => RaftRole::Follower,
        ServerState::Candidate => RaftRole::Candidate,
        ServerState::Learner => RaftRole::Learner,
        ServerState::Shutdown => RaftRole::Stopped,
    }
}

/// Publishes leadership changes from Raft's metrics for as long as the group is open.
pub(super) async fn watch_leadership(inner: Weak<GroupInner>) {
    let Some(mut metrics) = inner.upgrade().map(|inner| inner.raft.server_metrics()) else {
        return;
    };
    loop {
        let Some(inner) = inner.upgrade() else { return };
        let current = inner.current_leadership();
        inner.leadership.send_if_modified(|stored| {
            let changed = *stored != current;
            if current.leader.is_some()
                && (current.leader, current.term) != (stored.leader, stored.term)
            {
                inner.leader_changes.fetch_add(1, Ordering::Relaxed);
            }
            *stored = current;
            changed
        });
        drop(inner);
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

const HEALTH_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Reports a fatal error if Raft stops unexpectedly.
pub(super) async fn watch_health(inner: Weak<GroupInner>) {
    let Some(mut metrics) = inner.upgrade().map(|inner| inner.raft.metrics()) else {
        return;
    };
    loop {
        let running = metrics.borrow_watched().running_state.clone();
        if let Err(error) = running {
            let stopped = matches!(error, openraft::errors::Fatal::Stopped);
            if let Some(inner) = inner.upgrade()
                && !stopped
            {
                report_fatal(&inner, error.to_string());
            }
            return;
        }
        // Throttle the loop, because the metrics change with every entry.
        rt::sleep(HEALTH_POLL_INTERVAL).await;
        if metrics.changed().await.is_err() {
            // If the channel closed without a final error, Raft's task has panicked. A normal stop publishes `Stopped` first.
            let has_panicked = metrics.borrow_watched().running_state.is_ok();
            if let Some(inner) = inner.upgrade()
                && has_panicked
            {
                report_fatal(&inner, "Raft's task has panicked".into());
            }
            return;
        }
    }
}

pub(super) fn report_fatal(inner: &Arc<GroupInner>, reason: String) {
    inner.fault.send_if_modified(|stored| {
        let first = stored.is_none();
        stored.get_or_insert(reason);
        first
    });
}
