use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use krakend_domain::NodeCapability;
use krakend_domain::NodeId;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    candidates::Candidates,
    last_minutes::LastMinutes,
    questions::{Asked, Questions},
    rollouts::ForRollouts,
    seat_waiters::SeatlessNode,
    turns::TURN,
    waiting::Queue,
};

/// A session without a message for so long counts as silent.
const SILENT_AFTER: Duration = Duration::from_secs(4);

/// Twins are shown for so long after both were seen.
const TWINS_LAST: Duration = Duration::from_secs(120);
/// Beyond so many ids, those of which nothing was heard for an hour are forgotten.
const MAX_RUNS: usize = 8_192;
const FORGET_RUNS: Duration = Duration::from_secs(3_600);

/// The sessions that this manager has, as leader, and whom it refused.
#[derive(Default)]
pub struct Sessions {
    live: Mutex<HashMap<NodeId, Entry>>,
    /// Number of the next session: none is used twice, so an old one that ends late ends no other.
    next: AtomicU64,
    pub(super) refused: Mutex<HashMap<NodeId, SeatlessNode>>,
    runs: Mutex<HashMap<NodeId, Runs>>,
    pub(super) queue: Queue,
    pub(super) statistics: StatisticsTurns,
    pub(super) candidates: Candidates,
    /// What their nodes have counted lately.
    pub last_minutes: LastMinutes,
    pub rollouts: ForRollouts,
}

/// Statistics that are proposed at the same time, in parts of [`PART_BYTES`].
const PARTS_AT_ONCE: usize = 64;
/// What nodes send at once after an outage.
const PART_BYTES: usize = 32 * 1024;

/// Statistics wait for each other, and nobody waits for more than 2 MiB of them: a thousand nodes that report at once
/// would stand before a publication in the log, where nothing can be overtaken.
pub(super) struct StatisticsTurns(Semaphore);

impl StatisticsTurns {
    /// Waits for room for so many bytes, and holds it.
    pub async fn turn(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let parts = bytes.div_ceil(PART_BYTES).clamp(1, PARTS_AT_ONCE);
        // It is never closed.
        self.0.acquire_many(parts as u32).await.ok()
    }
}

impl Default for StatisticsTurns {
    fn default() -> Self {
        Self(Semaphore::new(PARTS_AT_ONCE))
    }
}

/// Which processes have held sessions under one id. A process that ended never comes back under its run's id; one
/// that does, after another had its place, lives beside that other one.
struct Runs {
    now: Run,
    before: Option<Run>,
    /// When two were first and last seen to share the id.
    twins: Option<(Instant, Instant)>,
    touched: Instant,
}

/// One process.
struct Run {
    id: Uuid,
    place: Place,
}

/// Where a process is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// Where it serves, as it says.
    pub gateway: String,
    /// Where its session comes from.
    pub peer: Option<SocketAddr>,
}

impl Place {
    /// Two machines behind routers may serve at the same private address; then their connections tell them apart.
    fn apart(pair: [&Self; 2]) -> [String; 2] {
        let same = pair[0].gateway == pair[1].gateway;
        pair.map(|place| match place.peer.filter(|_| same) {
            Some(peer) => format!("{} (connected from {peer})", place.gateway),
            None => place.gateway.clone(),
        })
    }
}

impl Runs {
    fn twins(&self, id: NodeId) -> Option<Twins> {
        let (began, last) = self.twins?;
        let before = self.before.as_ref()?;
        let twins = Twins {
            id,
            addresses: Place::apart([&self.now.place, &before.place]),
            known_ms: began.elapsed().as_millis() as u64,
        };
        (last.elapsed() < TWINS_LAST).then_some(twins)
    }
}

/// An id that two processes use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Twins {
    pub id: NodeId,
    /// Where each is.
    pub addresses: [String; 2],
    /// Milliseconds since they were first seen to share it.
    pub known_ms: u64,
}

struct Entry {
    number: u64,
    heard: Instant,
    info: SessionInfo,
    cancel: CancellationToken,
    said_ms: u64,
    questions: mpsc::Sender<Asked>,
}

/// What a node last said of itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct SessionInfo {
    pub ready: bool,
    /// Whether its gateway can be asked about a document that is not published.
    pub checks_documents: bool,
    /// Whether it can be asked to prepare, to restart by an order, and to change its gateway.
    pub prepares: bool,
    /// The epoch of another group whose lease it has, if that makes it reject this group's leases.
    pub foreign_epoch: Option<u64>,
    /// Those of [`Capability::ALL`] that it announced.
    pub capabilities: [Option<NodeCapability>; NodeCapability::ALL.len()],
}

/// Ends its session's entry when dropped, unless a newer session has taken its place.
pub struct SessionGuard<'a> {
    /// As in the node's hello. [`Sessions::info`] has nothing while the node is silent.
    pub announced: SessionInfo,
    sessions: &'a Sessions,
    node_id: NodeId,
    number: u64,
}

impl Sessions {
    /// Notes which process begins a session, and where it is. True when two processes turn out to share the id.
    pub fn note_run(&self, node_id: NodeId, run: Uuid, place: &Place) -> bool {
        let mut runs = self.runs.lock().unwrap_or_else(PoisonError::into_inner);
        if runs.len() >= MAX_RUNS {
            runs.retain(|_, it| it.touched.elapsed() < FORGET_RUNS);
        }
        let now = Run {
            id: run,
            place: place.clone(),
        };
        let touched = Instant::now();
        let Some(known) = runs.get_mut(&node_id) else {
            let fresh = Runs {
                now,
                before: None,
                twins: None,
                touched,
            };
            runs.insert(node_id, fresh);
            return false;
        };
        known.touched = touched;
        if known.now.id == run {
            known.now = now;
            return false;
        }
        let returned = known.before.as_ref().is_some_and(|it| it.id == run);
        known.before = Some(std::mem::replace(&mut known.now, now));
        let twins = known.twins.filter(|(_, last)| last.elapsed() <= TWINS_LAST);
        if returned {
            let began = twins.map_or(touched, |(began, _)| began);
            known.twins = Some((began, touched));
        }
        returned && twins.is_none()
    }

    /// Whether another process than `run` uses the id as well, and has the session only since a moment ago.
    pub(super) fn has_turn_of_twin(&self, node_id: NodeId, run: Uuid) -> bool {
        let runs = self.runs.lock().unwrap_or_else(PoisonError::into_inner);
        let has_turn = runs.get(&node_id).is_some_and(|it| {
            it.twins(node_id).is_some() && it.now.id != run && it.touched.elapsed() < TURN
        });
        drop(runs);
        has_turn && self.is_live(node_id)
    }

    /// Ids that two processes have used within the last minutes.
    pub fn twins(&self) -> Vec<Twins> {
        let runs = self.runs.lock().unwrap_or_else(PoisonError::into_inner);
        let seen = runs.iter().filter_map(|(id, it)| it.twins(*id));
        seen.collect()
    }

    /// The two that use this id, if so.
    pub fn twins_of(&self, node_id: NodeId) -> Option<Twins> {
        let runs = self.runs.lock().unwrap_or_else(PoisonError::into_inner);
        runs.get(&node_id)?.twins(node_id)
    }

    /// A node has one session: the newer ends the older.
    pub fn begin(
        &self,
        node_id: NodeId,
        info: SessionInfo,
        cancel: CancellationToken,
    ) -> (SessionGuard<'_>, Questions) {
        self.refused().remove(&node_id);
        let mut live = self.lock();
        if let Some(old) = live.get(&node_id) {
            old.cancel.cancel();
        }
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (questions, asked) = Questions::new();
        let entry = Entry {
            number,
            heard: Instant::now(),
            info,
            cancel,
            said_ms: 0,
            questions,
        };
        live.insert(node_id, entry);
        let guard = SessionGuard {
            announced: info,
            sessions: self,
            node_id,
            number,
        };
        (guard, asked)
    }

    /// Where the node is asked things; `None` without a session that lives.
    pub fn questions(&self, node_id: NodeId) -> Option<mpsc::Sender<Asked>> {
        let live = self.lock();
        live.get(&node_id)
            .filter(|entry| entry.heard.elapsed() < SILENT_AFTER)
            .map(|entry| entry.questions.clone())
    }

    /// Milliseconds since the newest message of the node, where it has a session here.
    pub fn heard_ms_ago(&self, node_id: NodeId) -> Option<u64> {
        let live = self.lock();
        let heard = live.get(&node_id)?.heard;
        Some(heard.elapsed().as_millis() as u64)
    }

    pub fn is_live(&self, node_id: NodeId) -> bool {
        let live = self.lock();
        live.get(&node_id)
            .is_some_and(|entry| entry.heard.elapsed() < SILENT_AFTER)
    }

    pub fn info(&self, node_id: NodeId) -> Option<SessionInfo> {
        let live = self.lock();
        live.get(&node_id)
            .filter(|entry| entry.heard.elapsed() < SILENT_AFTER)
            .map(|entry| entry.info)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<NodeId, Entry>> {
        self.live
            .lock()
            .unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

impl SessionGuard<'_> {
    /// The node's boot clock, as it told it last: with a lease it gets that back, and charges the time since.
    pub fn said(&self, boot_ms: u64) {
        if let Some(entry) = self.sessions.lock().get_mut(&self.node_id)
            && entry.number == self.number
        {
            entry.said_ms = boot_ms;
        }
    }

    pub fn last_said(&self) -> u64 {
        let live = self.sessions.lock();
        live.get(&self.node_id).map_or(0, |entry| entry.said_ms)
    }

    /// A message came.
    pub fn heard(&self, ready: Option<bool>) {
        if let Some(entry) = self.sessions.lock().get_mut(&self.node_id)
            && entry.number == self.number
        {
            entry.heard = Instant::now();
            if let Some(ready) = ready {
                entry.info.ready = ready;
            }
        }
    }
}

impl Drop for SessionGuard<'_> {
    fn drop(&mut self) {
        let mut live = self.sessions.lock();
        if live
            .get(&self.node_id)
            .is_some_and(|entry| entry.number == self.number)
        {
            live.remove(&self.node_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(gateway: &str, port: u16) -> Place {
        Place {
            gateway: gateway.into(),
            peer: Some(SocketAddr::from(([203, 0, 113, 1], port))),
        }
    }

    #[test]
    fn two_behind_one_router_at_one_private_address_are_told_apart_by_their_connections() {
        let sessions = Sessions::default();
        let id = NodeId(Uuid::from_u128(1));
        let [one, two] = [1, 2].map(Uuid::from_u128);
        for (run, port) in [(one, 40_001), (two, 40_002), (one, 40_003)] {
            sessions.note_run(id, run, &place("192.168.0.10:8080", port));
        }
        let twins = sessions.twins_of(id).expect("both are seen");
        let expected = [40_003, 40_002]
            .map(|port| format!("192.168.0.10:8080 (connected from 203.0.113.1:{port})"));
        assert_eq!(twins.addresses, expected);
    }

    #[test]
    fn a_node_that_waited_for_a_seat_and_went_away_waits_no_more_and_keeps_its_place() {
        let sessions = Sessions::default();
        let id = NodeId(Uuid::from_u128(1));
        assert!(sessions.refuse(id, "edge-1"));
        let order = sessions.waits(id);
        sessions.hung_up(id);
        assert!(sessions.waiting().is_empty());
        assert_eq!(sessions.waits(id), order);
        assert_eq!(sessions.waiting(), ["edge-1"]);
    }

    #[test]
    fn a_session_that_ends_late_ends_no_newer_one() {
        let sessions = Sessions::default();
        let id = NodeId(Uuid::from_u128(1));
        let begin = || sessions.begin(id, SessionInfo::default(), CancellationToken::new());
        let (oldest, _asked) = begin();
        let (second, _asked) = begin();
        drop(second);
        assert!(!sessions.is_live(id));
        let (_third, _asked) = begin();
        drop(oldest);
        assert!(sessions.is_live(id));
    }

    #[test]
    fn a_process_that_returns_after_another_is_told_from_one_that_restarted() {
        let sessions = Sessions::default();
        let id = NodeId(Uuid::from_u128(1));
        let [one, two, three] = [1, 2, 3].map(Uuid::from_u128);
        let [here, there] = ["10.0.0.1:8080", "10.0.0.2:8080"].map(|at| place(at, 1));
        for run in [one, one, two, three] {
            assert!(!sessions.note_run(id, run, &here), "restarts");
        }
        assert!(sessions.twins().is_empty());
        assert!(!sessions.has_turn_of_twin(id, two), "no twin is known");
        assert!(sessions.note_run(id, two, &there), "it lives");
        assert!(!sessions.has_turn_of_twin(id, three), "it has no session");
        let (session, _asked) =
            sessions.begin(id, SessionInfo::default(), CancellationToken::new());
        assert!(sessions.has_turn_of_twin(id, three));
        assert!(!sessions.has_turn_of_twin(id, two), "it is its own");
        drop(session);
        assert!(!sessions.note_run(id, three, &here), "told once");
        let twins = sessions.twins();
        assert_eq!(twins.len(), 1);
        assert_eq!(twins[0].id, id);
        assert_eq!(twins[0].addresses, ["10.0.0.1:8080", "10.0.0.2:8080"]);
        assert_eq!(
            sessions.twins_of(id).map(|it| it.addresses),
            Some(twins[0].addresses.clone())
        );
        let other = NodeId(Uuid::from_u128(2));
        assert_eq!(sessions.twins_of(other), None);
    }
}
