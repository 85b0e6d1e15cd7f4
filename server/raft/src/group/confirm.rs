//! Whether this manager still leads, asked of the other voters without Raft's core: ReadIndex (Ongaro's thesis, 6.4) with
//! messages of its own, because a round of heartbeats passes two cores, their queues and a call that is verified anew,
//! and readers wait for all of that.
//!
//! What makes it right: who has told nobody that it votes for a later leader ([`crate::store::Votes`]) did not help to
//! elect one. Where a majority says so after a reader came, there was none when it came, and so nothing was acknowledged
//! that this manager had not applied: it acknowledges after it has applied, and it holds all that leaders before it had
//! committed once it has applied an entry of its own term. What others have applied already, and shown, they know from
//! this manager to be committed: so a reader waits for all that it has told them. No clock takes part.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use krakend_proto::manager::{Envelope, Reply, manager_peer_client::ManagerPeerClient};
use openraft::{ServerState, async_runtime::WatchReceiver};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::GroupInner;
use crate::{
    codec,
    network::{ConfirmLeaderRequest, envelope},
    rt::{self, Instant},
    types::{GroupMember, MemberId},
};

/// Questions to one manager that wait to be sent or answered.
const MAX_PENDING_REQUESTS: usize = 64;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two attempts to reach a manager.
const REDIAL_DELAY: Duration = Duration::from_millis(500);

/// How often this manager, as leader, made certain that it still leads. Were the short way never taken, nothing else would show it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeadershipConfirmations {
    /// By asking for votes.
    pub by_votes: u64,
    /// By a round of heartbeats, because it could not be told by votes.
    pub by_heartbeats: u64,
}

/// Standing connections to the other voters, on which they are asked.
#[derive(Debug, Default)]
pub(super) struct VoterConnections {
    /// For each scheduler that asks: answers come where they are waited for, without another thread between.
    connections: Mutex<HashMap<(rt::RuntimeId, MemberId), VoterConnection>>,
    by_votes: AtomicU64,
    by_heartbeats: AtomicU64,
    /// Voters of an earlier release, which cannot be asked. One that was upgraded since can.
    unsupported: UnsupportedVoters,
}

/// The connection to one of them.
#[derive(Debug)]
struct VoterConnection {
    member: GroupMember,
    opened_at: Instant,
    envelopes: mpsc::Sender<Envelope>,
    /// Who waits for an answer, in the order of the questions. Gone with the connection, and so is who waits.
    pending: PendingConfirmations,
}

type PendingConfirmations = Arc<Mutex<VecDeque<mpsc::Sender<VoterConfirmation>>>>;

type UnsupportedVoters = Arc<Mutex<BTreeSet<MemberId>>>;

/// Who answers, and whether its vote is still with us.
type VoterConfirmation = (MemberId, bool);

/// What the voters say of this manager's leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeadershipVerdict {
    /// A majority stood by it after they were asked.
    Confirmed,
    /// It is none that was elected, or somebody has voted for another since.
    Deposed,
    /// Too few have answered.
    Unknown,
}

/// By what this manager leads.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LeaderContext {
    term: u64,
    /// The sets of voters, two of them while they are being changed.
    voters: Vec<BTreeSet<MemberId>>,
    membership: Option<u64>,
}

impl LeaderContext {
    fn is_majority(&self, agreed: &BTreeSet<MemberId>) -> bool {
        let majority = |set: &BTreeSet<MemberId>| set.intersection(agreed).count() > set.len() / 2;
        !self.voters.is_empty() && self.voters.iter().all(majority)
    }
}

impl GroupInner {
    /// The index of what is applied here or elsewhere, once a majority has said that nobody was elected after this manager.
    /// `None`: that cannot be told this way, at least not at once.
    pub(super) async fn confirmed_index(&self, timeout: Duration) -> Option<u64> {
        let context = self.leader_context()?;
        let applied = self.shared.read().last_applied?;
        if applied.leader_id.term != context.term {
            return None;
        }
        let index = applied.index.max(self.local.sent_commit_index());
        let verdict = self.confirm_with_voters(&context, timeout).await;
        (verdict == LeadershipVerdict::Confirmed).then_some(index)
    }

    /// Whether this manager leads, as the voters say from now on, whatever it has applied.
    pub(super) async fn confirm_leadership(&self, timeout: Duration) -> LeadershipVerdict {
        match self.leader_context() {
            Some(context) => self.confirm_with_voters(&context, timeout).await,
            None => LeadershipVerdict::Deposed,
        }
    }

    async fn confirm_with_voters(
        &self,
        context: &LeaderContext,
        timeout: Duration,
    ) -> LeadershipVerdict {
        let mut agreed = BTreeSet::from([self.local.id()]);
        if !context.is_majority(&agreed) {
            let mut responses = self.request_confirmations(context);
            let deadline = Instant::now() + timeout;
            let mut fallback = LeadershipVerdict::Unknown;
            while !context.is_majority(&agreed) {
                match rt::timeout_at(deadline, responses.recv()).await {
                    Ok(Some((voter, true))) => drop(agreed.insert(voter)),
                    // The others may be a majority all the same.
                    Ok(Some((_, false))) => fallback = LeadershipVerdict::Deposed,
                    Ok(None) | Err(_) => return fallback,
                }
            }
        }
        // Nothing may have moved under what was just counted.
        match self.leader_context().as_ref() == Some(context) {
            true => LeadershipVerdict::Confirmed,
            false => LeadershipVerdict::Unknown,
        }
    }

    fn leader_context(&self) -> Option<LeaderContext> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let term = metrics.vote.leader_id.term;
        if metrics.state != ServerState::Leader || !self.latest_vote.is_elected(metrics.id, term) {
            return None;
        }
        let membership = &metrics.membership_config;
        Some(LeaderContext {
            term,
            voters: membership.membership().get_joint_config().clone(),
            membership: membership.log_id().map(|it| it.index),
        })
    }

    /// Asks every other voter; who cannot be reached does not answer.
    fn request_confirmations(&self, context: &LeaderContext) -> mpsc::Receiver<VoterConfirmation> {
        let me = self.local.id();
        let (sender, responses) = mpsc::channel(MAX_PENDING_REQUESTS);
        let request = ConfirmLeaderRequest {
            leader: me,
            term: context.term,
        };
        let Ok(payload) = codec::encode(&request).map(bytes::Bytes::from) else {
            return responses;
        };
        let voters: BTreeSet<_> = context
            .voters
            .iter()
            .flatten()
            .filter(|it| **it != me)
            .collect();
        let mut connections = self.voter_connections.lock();
        connections.retain(|(_, id), _| voters.contains(id));
        lock(&self.voter_connections.unsupported).retain(|id| voters.contains(id));
        for voter in voters {
            let Some(connection) = self.connection(&mut connections, *voter) else {
                continue;
            };
            let request = Envelope {
                handshake: None,
                payload: payload.clone(),
            };
            let mut pending = lock(&connection.pending);
            if pending.len() < MAX_PENDING_REQUESTS
                && connection.envelopes.try_send(request).is_ok()
            {
                pending.push_back(sender.clone());
            }
        }
        responses
    }

    /// The line to a voter, opened anew where it is broken and that was not tried just now.
    fn connection<'a>(
        &self,
        connections: &'a mut HashMap<(rt::RuntimeId, MemberId), VoterConnection>,
        voter: MemberId,
    ) -> Option<&'a VoterConnection> {
        let member = self.member(voter)?;
        let is_usable = |connection: &VoterConnection| {
            connection.member == member
                && (!connection.envelopes.is_closed()
                    || connection.opened_at.elapsed() < REDIAL_DELAY)
        };
        let key = (rt::current_runtime_id(), voter);
        if !connections.get(&key).is_some_and(is_usable) {
            connections.insert(key, self.open_connection(voter, member)?);
        }
        connections.get(&key)
    }

    pub(super) fn member(&self, id: MemberId) -> Option<GroupMember> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.get_node(&id).cloned()
    }

    fn open_connection(&self, voter: MemberId, member: GroupMember) -> Option<VoterConnection> {
        let address = self.local.address_source(voter, member.clone());
        let channel = self.peers.dialer().connect_lazy(address).ok()?;
        let (envelopes, outgoing) = mpsc::channel(MAX_PENDING_REQUESTS);
        let handshake = envelope(self.local.handshake(Some((voter, member.store_id))), &()).ok()?;
        envelopes.try_send(handshake).ok()?;
        let pending = PendingConfirmations::default();
        let (waiters, unsupported) = (pending.clone(), self.voter_connections.unsupported.clone());
        rt::spawn(async move {
            let mut client = ManagerPeerClient::new(channel);
            let opening = client.confirm(ReceiverStream::new(outgoing));
            match rt::timeout(CONNECT_TIMEOUT, opening).await {
                Ok(Ok(replies)) => {
                    lock(&unsupported).remove(&voter);
                    dispatch_replies(voter, replies.into_inner(), &waiters).await;
                }
                Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => {
                    lock(&unsupported).insert(voter);
                }
                Ok(Err(_)) | Err(_) => {}
            }
            // Nobody waits for an answer that cannot come.
            lock(&waiters).clear();
        });
        Some(VoterConnection {
            member,
            opened_at: Instant::now(),
            envelopes,
            pending,
        })
    }
}

/// Gives each answer to who asked, until the connection ends.
async fn dispatch_replies(
    voter: MemberId,
    mut replies: Streaming<Reply>,
    pending: &PendingConfirmations,
) {
    while let Ok(Some(reply)) = replies.message().await {
        let Ok(is_confirmed) = codec::decode(&reply.payload) else {
            return;
        };
        let Some(waiter) = lock(pending).pop_front() else {
            return;
        };
        // Who has a majority already does not listen any more.
        let _ = waiter.try_send((voter, is_confirmed));
    }
}

impl VoterConnections {
    fn lock(&self) -> MutexGuard<'_, HashMap<(rt::RuntimeId, MemberId), VoterConnection>> {
        lock(&self.connections)
    }

    /// Whether heartbeats have to do, because a voter cannot be asked for its vote.
    pub(super) fn has_unsupported_voter(&self) -> bool {
        !lock(&self.unsupported).is_empty()
    }

    pub(super) fn count(&self, by_votes: bool) {
        let counter = match by_votes {
            true => &self.by_votes,
            false => &self.by_heartbeats,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn confirmations(&self) -> LeadershipConfirmations {
        LeadershipConfirmations {
            by_votes: self.by_votes.load(Ordering::Relaxed),
            by_heartbeats: self.by_heartbeats.load(Ordering::Relaxed),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
