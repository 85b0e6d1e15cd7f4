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

use super::Inner;
use crate::{
    codec,
    network::{LeadQuestion, envelope},
    rt::{self, Instant},
    types::{Member, MemberId},
};

/// Questions to one manager that wait to be sent or answered.
const WAITING: usize = 64;
const OPEN_WITHIN: Duration = Duration::from_secs(2);
/// Between two attempts to reach a manager.
const AGAIN: Duration = Duration::from_millis(500);

/// How often this manager, as leader, made certain that it still leads. Were the short way never taken, nothing else would show it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Confirmations {
    /// By asking for votes.
    pub by_votes: u64,
    /// By a round of heartbeats, because it could not be told by votes.
    pub by_heartbeats: u64,
}

/// Standing connections to the other voters, on which they are asked.
#[derive(Debug, Default)]
pub(super) struct Lines {
    /// For each scheduler that asks: answers come where they are waited for, without another thread between.
    lines: Mutex<HashMap<(rt::Place, MemberId), Line>>,
    by_votes: AtomicU64,
    by_heartbeats: AtomicU64,
    /// Voters of an earlier release, which cannot be asked. One that was upgraded since can.
    lacking: Lacking,
}

/// The connection to one of them.
#[derive(Debug)]
struct Line {
    member: Member,
    opened: Instant,
    envelopes: mpsc::Sender<Envelope>,
    /// Who waits for an answer, in the order of the questions. Gone with the connection, and so is who waits.
    waiting: Waiting,
}

type Waiting = Arc<Mutex<VecDeque<mpsc::Sender<Said>>>>;

type Lacking = Arc<Mutex<BTreeSet<MemberId>>>;

/// Who answers, and whether its vote is still with us.
type Said = (MemberId, bool);

/// What the voters say of this manager's leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stand {
    /// A majority stood by it after they were asked.
    Leads,
    /// It is none that was elected, or somebody has voted for another since.
    Deposed,
    /// Too few have answered.
    Unknown,
}

/// By what this manager leads.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Lead {
    term: u64,
    /// The sets of voters, two of them while they are being changed.
    voters: Vec<BTreeSet<MemberId>>,
    membership: Option<u64>,
}

impl Lead {
    fn is_majority(&self, agreed: &BTreeSet<MemberId>) -> bool {
        let majority = |set: &BTreeSet<MemberId>| set.intersection(agreed).count() > set.len() / 2;
        !self.voters.is_empty() && self.voters.iter().all(majority)
    }
}

impl Inner {
    /// The index of what is applied here or elsewhere, once a majority has said that nobody was elected after this manager.
    /// `None`: that cannot be told this way, at least not at once.
    pub(super) async fn confirmed_index(&self, within: Duration) -> Option<u64> {
        let lead = self.lead()?;
        let applied = self.shared.read().last_applied?;
        if applied.leader_id.term != lead.term {
            return None;
        }
        let index = applied.index.max(self.local.told_committed());
        let stand = self.stand(&lead, within).await;
        (stand == Stand::Leads).then_some(index)
    }

    /// Whether this manager leads, as the voters say from now on, whatever it has applied.
    pub(super) async fn stand_now(&self, within: Duration) -> Stand {
        match self.lead() {
            Some(lead) => self.stand(&lead, within).await,
            None => Stand::Deposed,
        }
    }

    async fn stand(&self, lead: &Lead, within: Duration) -> Stand {
        let mut agreed = BTreeSet::from([self.local.id()]);
        if !lead.is_majority(&agreed) {
            let mut answers = self.ask_voters(lead);
            let until = Instant::now() + within;
            let mut otherwise = Stand::Unknown;
            while !lead.is_majority(&agreed) {
                match rt::timeout_at(until, answers.recv()).await {
                    Ok(Some((who, true))) => drop(agreed.insert(who)),
                    // The others may be a majority all the same.
                    Ok(Some((_, false))) => otherwise = Stand::Deposed,
                    Ok(None) | Err(_) => return otherwise,
                }
            }
        }
        // Nothing may have moved under what was just counted.
        match self.lead().as_ref() == Some(lead) {
            true => Stand::Leads,
            false => Stand::Unknown,
        }
    }

    fn lead(&self) -> Option<Lead> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let term = metrics.vote.leader_id.term;
        if metrics.state != ServerState::Leader || !self.votes.elected(metrics.id, term) {
            return None;
        }
        let membership = &metrics.membership_config;
        Some(Lead {
            term,
            voters: membership.membership().get_joint_config().clone(),
            membership: membership.log_id().map(|it| it.index),
        })
    }

    /// Asks every other voter; who cannot be reached does not answer.
    fn ask_voters(&self, lead: &Lead) -> mpsc::Receiver<Said> {
        let me = self.local.id();
        let (tell, answers) = mpsc::channel(WAITING);
        let question = LeadQuestion {
            leader: me,
            term: lead.term,
        };
        let Ok(payload) = codec::encode(&question).map(bytes::Bytes::from) else {
            return answers;
        };
        let voters: BTreeSet<_> = lead
            .voters
            .iter()
            .flatten()
            .filter(|it| **it != me)
            .collect();
        let mut lines = self.lines.lock();
        lines.retain(|(_, id), _| voters.contains(id));
        lock(&self.lines.lacking).retain(|id| voters.contains(id));
        for voter in voters {
            let Some(line) = self.line(&mut lines, *voter) else {
                continue;
            };
            let question = Envelope {
                handshake: None,
                payload: payload.clone(),
            };
            let mut waiting = lock(&line.waiting);
            if waiting.len() < WAITING && line.envelopes.try_send(question).is_ok() {
                waiting.push_back(tell.clone());
            }
        }
        answers
    }

    /// The line to a voter, opened anew where it is broken and that was not tried just now.
    fn line<'a>(
        &self,
        lines: &'a mut HashMap<(rt::Place, MemberId), Line>,
        voter: MemberId,
    ) -> Option<&'a Line> {
        let member = self.member(voter)?;
        let stands = |line: &Line| {
            line.member == member && (!line.envelopes.is_closed() || line.opened.elapsed() < AGAIN)
        };
        let key = (rt::place(), voter);
        if !lines.get(&key).is_some_and(stands) {
            lines.insert(key, self.open_line(voter, member)?);
        }
        lines.get(&key)
    }

    pub(super) fn member(&self, id: MemberId) -> Option<Member> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.get_node(&id).cloned()
    }

    fn open_line(&self, voter: MemberId, member: Member) -> Option<Line> {
        let address = self.local.address_source(voter, member.clone());
        let channel = self.peers.dialer().lazy(address).ok()?;
        let (envelopes, to_send) = mpsc::channel(WAITING);
        let hello = envelope(self.local.handshake(Some((voter, member.store_id))), &()).ok()?;
        envelopes.try_send(hello).ok()?;
        let waiting = Waiting::default();
        let (answered, lacking) = (waiting.clone(), self.lines.lacking.clone());
        rt::spawn(async move {
            let mut client = ManagerPeerClient::new(channel);
            let opening = client.confirm(ReceiverStream::new(to_send));
            match rt::timeout(OPEN_WITHIN, opening).await {
                Ok(Ok(replies)) => {
                    lock(&lacking).remove(&voter);
                    pass_on(voter, replies.into_inner(), &answered).await;
                }
                Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => {
                    lock(&lacking).insert(voter);
                }
                Ok(Err(_)) | Err(_) => {}
            }
            // Nobody waits for an answer that cannot come.
            lock(&answered).clear();
        });
        Some(Line {
            member,
            opened: Instant::now(),
            envelopes,
            waiting,
        })
    }
}

/// Gives each answer to who asked, until the connection ends.
async fn pass_on(voter: MemberId, mut replies: Streaming<Reply>, waiting: &Waiting) {
    while let Ok(Some(reply)) = replies.message().await {
        let Ok(stands_by) = codec::decode(&reply.payload) else {
            return;
        };
        let Some(asked) = lock(waiting).pop_front() else {
            return;
        };
        // Who has a majority already does not listen any more.
        let _ = asked.try_send((voter, stands_by));
    }
}

impl Lines {
    fn lock(&self) -> MutexGuard<'_, HashMap<(rt::Place, MemberId), Line>> {
        lock(&self.lines)
    }

    /// Whether heartbeats have to do, because a voter cannot be asked for its vote.
    pub(super) fn is_lacking(&self) -> bool {
        !lock(&self.lacking).is_empty()
    }

    pub(super) fn count(&self, by_votes: bool) {
        let counter = match by_votes {
            true => &self.by_votes,
            false => &self.by_heartbeats,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn confirmations(&self) -> Confirmations {
        Confirmations {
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
