//! Stale and linearizable reads of the replicated state.

use std::{sync::Arc, time::Duration};

use krakend_domain::ClusterState;
use openraft::{
    Instant as _, ReadPolicy,
    async_runtime::WatchReceiver,
    errors::{LinearizableReadError, RaftError},
};
use uuid::Uuid;

use super::{GroupInner, confirm::LeadershipVerdict, inner::RETRY_DELAY};
use crate::{
    error::ReadError,
    network::{ReadIndexReply, ReadIndexRequest},
    rt::{self, Instant},
};

/// An immutable copy of the state, with its log position and staleness.
#[derive(Clone, Debug)]
pub struct StateView {
    pub state: ClusterState,
    /// Index of the last applied entry; 0 if there is none yet.
    pub applied_index: u64,
    /// Term of this manager's vote.
    pub term: u64,
    /// The current leader. `None` if there is none, or it has been silent for two election timeouts.
    pub leader: Option<Uuid>,
    /// Upper bound on the state's age, in milliseconds. On a follower, this is the time since the state last included everything
    /// that a live leader had committed. On a leader, it is the time since a quorum last responded. It is 0 for a linearizable
    /// read.
    pub staleness_ms: u64,
    /// Log index of the applied membership.
    pub membership_index: u64,
}

/// The result of a read index request.
#[derive(Clone, Debug)]
pub(super) enum ReadIndexOutcome {
    Index(u64),
    NotLeader,
    Stopped,
    Failed(String),
}

impl GroupInner {
    pub(super) fn stale(&self) -> StateView {
        let leadership = self.current_leadership();
        // Raft keeps reporting the old leader until it learns of a new one, so apply a timeout.
        let leader_timeout = 2 * self.timers.election_max();
        let (staleness_ms, is_leader_alive) = if leadership.is_me {
            // Until a quorum has acknowledged a new leader, its state is only as fresh as it was as a follower.
            let age_ms = self.quorum_ack_age_ms();
            let age_ms = age_ms.unwrap_or_else(|| self.local.staleness_ms());
            (age_ms, Duration::from_millis(age_ms) <= leader_timeout)
        } else {
            let is_leader_alive = self.local.had_leader_contact(leader_timeout);
            (self.local.staleness_ms(), is_leader_alive)
        };
        let current = self.shared.read();
        StateView {
            state: current.state.clone(),
            applied_index: current.last_applied.map_or(0, |it| it.index),
            term: leadership.term,
            leader: leadership.leader.filter(|_| is_leader_alive),
            staleness_ms,
            membership_index: current.membership.log_id().map_or(0, |it| it.index),
        }
    }

    /// Returns the time since a quorum last acknowledged this leader, or `None` if none has yet. A partitioned leader does not
    /// know that it was deposed, so its state ages too.
    fn quorum_ack_age_ms(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.membership_config.voter_ids().count() == 1 {
            return Some(0);
        }
        let acked = metrics.last_quorum_acked;
        acked.map(|at| at.elapsed().as_millis() as u64)
    }

    /// Records a leader's quorum acknowledgement as contact with a leader, so that its state does not look stale right after it
    /// steps down.
    pub(super) fn record_own_freshness(&self) {
        let Some(age_ms) = self.quorum_ack_age_ms() else {
            return;
        };
        let age = Duration::from_millis(age_ms);
        let committed = self.status().committed.unwrap_or(0);
        if self.is_leader()
            && let Some(at) = Instant::now().checked_sub(age)
        {
            self.local.record_leader_contact(committed, at);
        }
    }

    pub(super) async fn linearizable(
        self: &Arc<Self>,
        deadline: Instant,
    ) -> Result<StateView, ReadError> {
        #[cfg(any(test, feature = "planted-bugs"))]
        if crate::planted_bugs::is_active(crate::planted_bugs::PlantedBug::ReadWithoutReadIndex) {
            return Ok(self.stale());
        }
        if self.is_quarantined() {
            return Err(ReadError::Quarantined);
        }
        let started = Instant::now();
        let mut failure = None;
        let index = loop {
            match self.read_index(deadline).await {
                ReadIndexOutcome::Index(index) => break index,
                ReadIndexOutcome::Stopped => return Err(ReadError::Stopped),
                ReadIndexOutcome::NotLeader => {}
                ReadIndexOutcome::Failed(reason) => failure = Some(reason),
            }
            if Instant::now() + RETRY_DELAY >= deadline {
                return Err(match failure {
                    None => ReadError::NoLeader,
                    Some(reason) => ReadError::Timeout {
                        waited: started.elapsed(),
                        reason,
                    },
                });
            }
            rt::sleep(RETRY_DELAY).await;
        };
        self.wait_applied(index, started, deadline).await?;
        let mut view = self.stale();
        view.staleness_ms = 0;
        Ok(view)
    }

    pub(super) async fn wait_applied(
        &self,
        index: u64,
        started: Instant,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        if self.shared.applied_index() >= index {
            return Ok(());
        }
        let mut applied = self.shared.applied();
        let reached = applied.wait_for(|applied| *applied >= index);
        match rt::timeout_at(deadline, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ReadError::Stopped),
            Err(_) => Err(ReadError::Timeout {
                waited: started.elapsed(),
                reason: format!("entry {index} is not applied here yet"),
            }),
        }
    }

    /// Handles a read index request that another manager sent to this one as the presumed leader.
    pub(crate) async fn handle_read_index(
        self: &Arc<Self>,
        request: ReadIndexRequest,
    ) -> ReadIndexReply {
        if !self.is_leader() {
            return ReadIndexReply::NotLeader;
        }
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms);
        match self.read_index(deadline).await {
            ReadIndexOutcome::Index(index) => ReadIndexReply::Index(index),
            ReadIndexOutcome::NotLeader | ReadIndexOutcome::Stopped => ReadIndexReply::NotLeader,
            ReadIndexOutcome::Failed(reason) => ReadIndexReply::Failed { reason },
        }
    }

    /// Obtains a read index. Readers that arrive while a request is in flight share the next one.
    async fn read_index(self: &Arc<Self>, deadline: Instant) -> ReadIndexOutcome {
        let inner = Arc::downgrade(self);
        let send_request = move || {
            let inner = inner.upgrade();
            async move {
                let Some(inner) = inner else {
                    return ReadIndexOutcome::Stopped;
                };
                // Time out on a dead leader, so that the retry can go to its successor.
                let timeout = 2 * inner.timers.election_max();
                if inner.is_leader() {
                    inner.local_read_index(timeout).await
                } else {
                    inner.remote_read_index(timeout).await
                }
            }
        };
        match rt::timeout_at(
            deadline,
            self.reads.for_current_runtime().request(send_request),
        )
        .await
        {
            Ok(Some(outcome)) => outcome,
            Ok(None) => ReadIndexOutcome::Failed("asking for the commit index failed".into()),
            Err(_) => ReadIndexOutcome::Failed("the leader did not answer".into()),
        }
    }

    /// Confirms leadership with a quorum, without relying on clocks. Falls back to a heartbeat round if the leader has not
    /// applied an entry of its own term yet, or a confirmation request was lost.
    async fn local_read_index(&self, timeout: Duration) -> ReadIndexOutcome {
        let confirm_timeout = 2 * self.timers.max_round_trip;
        let confirmed = self.confirmed_index(confirm_timeout.min(timeout)).await;
        self.voter_connections.count(confirmed.is_some());
        if let Some(index) = confirmed {
            return ReadIndexOutcome::Index(index);
        }
        let call = self.raft.get_read_linearizer(ReadPolicy::ReadIndex);
        match rt::timeout(timeout, call).await {
            Err(_) => ReadIndexOutcome::Failed("a quorum did not answer".into()),
            Ok(Ok(linearizer)) => {
                let index = linearizer.read_log_id().index();
                self.verify_by_votes(index, confirm_timeout.min(timeout))
                    .await
            }
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_)))) => {
                ReadIndexOutcome::NotLeader
            }
            Ok(Err(RaftError::APIError(error))) => ReadIndexOutcome::Failed(error.to_string()),
            Ok(Err(RaftError::Fatal(_))) => ReadIndexOutcome::Stopped,
        }
    }

    /// Verifies the result of a heartbeat round against the voters' current votes, so that reads do not depend on how openraft
    /// matches responses to messages: after a process pause, an old response may be waiting in the socket.
    async fn verify_by_votes(&self, index: u64, timeout: Duration) -> ReadIndexOutcome {
        match self.confirm_leadership(timeout).await {
            LeadershipVerdict::Confirmed => ReadIndexOutcome::Index(index),
            LeadershipVerdict::Deposed => ReadIndexOutcome::NotLeader,
            LeadershipVerdict::Unknown => {
                ReadIndexOutcome::Failed("too few voters said that it still leads".into())
            }
        }
    }

    async fn remote_read_index(&self, timeout: Duration) -> ReadIndexOutcome {
        let Some((leader, member)) = self.remote_leader() else {
            return ReadIndexOutcome::NotLeader;
        };
        let request = ReadIndexRequest {
            timeout_ms: timeout.as_millis() as u64,
        };
        let call = self.peers.send(
            &member.node.raft_address,
            Some((leader, member.store_id)),
            &request,
            timeout,
            |mut client, request| async move { client.read_index(request).await },
        );
        let mut leadership = self.leadership.subscribe();
        let deposed = leadership.wait_for(|now| now.leader.is_some_and(|it| it != leader.0));
        let response = tokio::select! {
            biased;
            response = call => response,
            _ = deposed => return ReadIndexOutcome::NotLeader,
        };
        match response {
            Ok(ReadIndexReply::Index(index)) => ReadIndexOutcome::Index(index),
            Ok(ReadIndexReply::NotLeader) => ReadIndexOutcome::NotLeader,
            Ok(ReadIndexReply::Failed { reason }) => ReadIndexOutcome::Failed(reason),
            Err(error) => ReadIndexOutcome::Failed(error.to_string()),
        }
    }
}
