//! Confirms with the other voters that this manager is still the leader, bypassing the Raft core. This is ReadIndex (Ongaro's
//! thesis, 6.4) with dedicated messages: a heartbeat round passes through two Raft cores, their queues and a call whose handshake
//! is verified each time, and readers would wait for all of that.
//!
//! Why this is correct: a voter that has sent no vote for a later leader ([`crate::store::LatestVote`]) has not helped to elect
//! one. If a majority confirms this after a read arrived, no later leader existed when the read arrived. This manager has then
//! applied every acknowledged write: it acknowledges only after applying, and once it has applied an entry of its own term, it
//! has everything that earlier leaders committed. Followers may already have applied and served further entries, but only up to
//! the commit index that this manager sent them, so the read also waits for that index. None of this depends on clocks.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use krakend_proto::manager::{Envelope, Reply, manager_peer_client::ManagerPeerClient};
use openraft::{ServerState, async_runtime::WatchReceiver};
use parking_lot::Mutex;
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

/// Maximum number of requests to one voter that are queued or await a response.
const MAX_PENDING_REQUESTS: usize = 64;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time between attempts to connect to a voter.
const REDIAL_DELAY: Duration = Duration::from_millis(500);

/// Counts how often this manager confirmed its leadership, by method. Without these counters, a fast path that is never taken
/// would go unnoticed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeadershipConfirmationCounts {
    /// Confirmations by the fast path, which checks the voters' current votes.
    pub by_votes: u64,
    /// Confirmations that fell back to a heartbeat round, because the fast path was inconclusive.
    pub by_heartbeats: u64,
}

/// Persistent connections to the other voters, for confirming leadership.
#[derive(Debug, Default)]
pub(super) struct VoterConnections {
    /// One connection per tokio runtime and voter, so that a response arrives on the runtime that awaits it, without a hop
    /// through another thread.
    connections: Mutex<HashMap<(rt::RuntimeId, MemberId), VoterConnection>>,
    by_votes: AtomicU64,
    by_heartbeats: AtomicU64,
}

/// The `Confirm` stream to one voter.
#[derive(Debug)]
struct VoterConnection {
    member: GroupMember,
    opened_at: Instant,
    envelopes: mpsc::Sender<Envelope>,
    /// The callers that await a response, in request order. They are dropped when the connection ends.
    pending: PendingConfirmations,
}

type PendingConfirmations = Arc<Mutex<VecDeque<mpsc::Sender<VoterConfirmation>>>>;

/// A voter's id, and whether its vote still allows this manager to be the leader.
type VoterConfirmation = (MemberId, bool);

/// The result of confirming this manager's leadership with the voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeadershipVerdict {
    /// A majority confirmed the leadership after the check began.
    Confirmed,
    /// This manager is not the elected leader, or a voter has since voted for another candidate.
    Deposed,
    /// Too few voters responded, or the term or membership changed during the check.
    Unknown,
}

/// The term and membership under which this manager leads.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LeaderContext {
    term: u64,
    /// The voter sets: two during a joint membership, otherwise one.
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
    /// Returns a read index that covers everything applied on any manager, once a majority has confirmed that no later leader was
    /// elected. Returns `None` if this fast path cannot confirm that right now.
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

    /// Confirms this manager's leadership with fresh responses from the voters, regardless of what it has applied.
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
                    // The remaining voters may still form a majority.
                    Ok(Some((_, false))) => fallback = LeadershipVerdict::Deposed,
                    Ok(None) | Err(_) => return fallback,
                }
            }
        }
        // The count is valid only if the term and membership have not changed in the meantime.
        if self.leader_context().as_ref() == Some(context) {
            LeadershipVerdict::Confirmed
        } else {
            LeadershipVerdict::Unknown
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

    /// Sends a confirmation request to every other voter. An unreachable voter produces no response.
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
        let mut connections = self.voter_connections.connections.lock();
        connections.retain(|(_, id), _| voters.contains(id));
        for voter in voters {
            let Some(connection) = self.connection(&mut connections, *voter) else {
                continue;
            };
            let request = Envelope {
                handshake: None,
                payload: payload.clone(),
            };
            let mut pending = connection.pending.lock();
            if pending.len() < MAX_PENDING_REQUESTS
                && connection.envelopes.try_send(request).is_ok()
            {
                pending.push_back(sender.clone());
            }
        }
        responses
    }

    /// Returns the connection to a voter. Reopens a broken one, unless the last attempt was within `REDIAL_DELAY`.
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
        let waiters = pending.clone();
        rt::spawn(async move {
            let mut client = ManagerPeerClient::new(channel);
            let opening = client.confirm(ReceiverStream::new(outgoing));
            if let Ok(Ok(replies)) = rt::timeout(CONNECT_TIMEOUT, opening).await {
                dispatch_replies(voter, replies.into_inner(), &waiters).await;
            }
            // Release the waiting callers, because no more responses can arrive.
            waiters.lock().clear();
        });
        Some(VoterConnection {
            member,
            opened_at: Instant::now(),
            envelopes,
            pending,
        })
    }
}

/// Delivers each response to the caller that awaits it, until the connection ends.
async fn dispatch_replies(
    voter: MemberId,
    mut replies: Streaming<Reply>,
    pending: &PendingConfirmations,
) {
    while let Ok(Some(reply)) = replies.message().await {
        let Ok(is_confirmed) = codec::decode(&reply.payload) else {
            return;
        };
        let Some(waiter) = pending.lock().pop_front() else {
            return;
        };
        // A caller that already has a majority has dropped its receiver.
        let _ = waiter.try_send((voter, is_confirmed));
    }
}

impl VoterConnections {
    pub(super) fn count(&self, by_votes: bool) {
        let counter = if by_votes {
            &self.by_votes
        } else {
            &self.by_heartbeats
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn confirmations(&self) -> LeadershipConfirmationCounts {
        LeadershipConfirmationCounts {
            by_votes: self.by_votes.load(Ordering::Relaxed),
            by_heartbeats: self.by_heartbeats.load(Ordering::Relaxed),
        }
    }
}
