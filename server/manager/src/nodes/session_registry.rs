//! The leader's registry of node sessions. It also detects node ids that two processes share.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use krakend_domain::{ClusterState, NodeId, NodeObservation, NodeRecord, SessionObservation};
use krakend_gateway::StaleName;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    access_reports::AccessReports,
    candidates::CandidateDocuments,
    duplicate_id::SESSION_TIME_SLICE,
    limiter_peers::LimiterPeerCache,
    live_statistics::LiveStatistics,
    refused_nodes::RefusedNodes,
    removed_endpoints::RemovedEndpointsCache,
    request_queue::{NodeRequestQueue, QueuedNodeRequest},
    rollouts::SharedRolloutState,
    sample_archives::SampleArchives,
    seat_queue::SeatQueue,
    seat_waiters::SeatlessNode,
    upload_schedule::UploadSchedule,
};

/// A session counts as silent after this long without a message.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);

/// A duplicate node id is reported for this long after both processes were last seen.
const DUPLICATE_ID_TTL: Duration = Duration::from_secs(120);
/// Once this many node ids are tracked, those without a new session in the last hour are evicted.
const MAX_RUN_HISTORIES: usize = 8_192;
const RUN_HISTORY_TTL: Duration = Duration::from_secs(3_600);

/// The sessions that this manager has as leader, and the nodes that it denied a seat.
#[derive(Default)]
pub struct SessionRegistry {
    live: Mutex<HashMap<NodeId, SessionEntry>>,
    /// The number of the next session. Numbers are never reused, so an old session that ends late cannot remove a newer one.
    next_number: AtomicU64,
    pub(super) seatless: Mutex<HashMap<NodeId, SeatlessNode>>,
    runs: Mutex<HashMap<NodeId, NodeProcessHistory>>,
    pub(super) seat_queue: SeatQueue,
    pub(super) statistics_limiter: StatisticsLimiter,
    pub(super) candidates: CandidateDocuments,
    pub(super) sample_archives: SampleArchives,
    /// The statistics that the nodes have reported in the last few minutes.
    pub live_statistics: LiveStatistics,
    pub missing_fleets: RefusedNodes,
    pub outdated_nodes: RefusedNodes,
    pub rollouts: SharedRolloutState,
    pub access: AccessReports,
    pub(super) limiter_peers: LimiterPeerCache,
    pub(super) removed_endpoints: RemovedEndpointsCache,
    pub(super) upload_schedule: UploadSchedule,
}

/// Limits the statistics that are proposed concurrently, in units of [`BYTES_PER_PERMIT`].
const MAX_STATISTICS_PERMITS: usize = 64;
/// The size of the batches that nodes send after an outage.
const BYTES_PER_PERMIT: usize = 32 * 1024;

/// Limits the statistics in flight to 2 MiB. The Raft log is strictly ordered, so a thousand nodes reporting at once would
/// otherwise delay a publication.
pub(super) struct StatisticsLimiter(Semaphore);

impl StatisticsLimiter {
    /// Waits until `bytes` fit within the limit, and reserves them until the permit is dropped.
    pub async fn acquire(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let permits = bytes
            .div_ceil(BYTES_PER_PERMIT)
            .clamp(1, MAX_STATISTICS_PERMITS);
        // The semaphore is never closed, so this cannot fail.
        self.0.acquire_many(permits as u32).await.ok()
    }
}

impl Default for StatisticsLimiter {
    fn default() -> Self {
        Self(Semaphore::new(MAX_STATISTICS_PERMITS))
    }
}

/// The last two processes that opened sessions under one node id. A restart always changes the run id, so a run id that returns
/// after another one means that both processes are alive.
struct NodeProcessHistory {
    current: NodeProcess,
    previous: Option<NodeProcess>,
    /// When two processes were first and last seen to share the id.
    duplicate_period: Option<(Instant, Instant)>,
    updated_at: Instant,
}

/// One run of a node process.
struct NodeProcess {
    id: Uuid,
    location: NodeAddresses,
}

/// The addresses that locate a node process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeAddresses {
    /// The gateway address that the node reports.
    pub gateway: String,
    /// The remote address of the node's session.
    pub peer: Option<SocketAddr>,
}

impl NodeAddresses {
    /// Formats two locations distinguishably. Machines behind NAT may have the same private gateway address, in which case the
    /// remote addresses are added.
    fn format_pair(pair: [&Self; 2]) -> [String; 2] {
        let same = pair[0].gateway == pair[1].gateway;
        pair.map(|location| match location.peer.filter(|_| same) {
            Some(peer) => format!("{} (connected from {peer})", location.gateway),
            None => location.gateway.clone(),
        })
    }
}

impl NodeProcessHistory {
    fn duplicate(&self, id: NodeId) -> Option<DuplicateNodeId> {
        let (first, last) = self.duplicate_period?;
        let previous = self.previous.as_ref()?;
        let duplicate = DuplicateNodeId {
            id,
            addresses: NodeAddresses::format_pair([&self.current.location, &previous.location]),
            age_ms: first.elapsed().as_millis() as u64,
        };
        (last.elapsed() < DUPLICATE_ID_TTL).then_some(duplicate)
    }
}

/// A node id that two processes use at the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DuplicateNodeId {
    pub id: NodeId,
    /// The address of each of the two processes.
    pub addresses: [String; 2],
    /// Milliseconds since the duplicate was first detected.
    pub age_ms: u64,
}

struct SessionEntry {
    number: u64,
    last_message_at: Instant,
    info: ReportedNodeStatus,
    cancel: CancellationToken,
    node_clock_ms: u64,
    stale_names: Vec<StaleName>,
    observation: SessionObservation,
    request_sender: mpsc::Sender<QueuedNodeRequest>,
}

/// The status that a node last reported.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReportedNodeStatus {
    pub ready: bool,
    /// The epoch of the node's lease from another group, if that makes the node reject this group's leases.
    pub foreign_epoch: Option<u64>,
}

/// Removes its session from the registry when dropped, unless a newer session has replaced it.
pub struct SessionGuard<'a> {
    sessions: &'a SessionRegistry,
    node_id: NodeId,
    number: u64,
}

impl SessionRegistry {
    /// Records which process opens a session, and its location. Returns `true` when a duplicate id is newly detected.
    pub fn record_run(&self, node_id: NodeId, run: Uuid, location: &NodeAddresses) -> bool {
        let mut runs = self.runs.lock();
        if runs.len() >= MAX_RUN_HISTORIES {
            runs.retain(|_, it| it.updated_at.elapsed() < RUN_HISTORY_TTL);
        }
        let current = NodeProcess {
            id: run,
            location: location.clone(),
        };
        let updated_at = Instant::now();
        let Some(history) = runs.get_mut(&node_id) else {
            let fresh = NodeProcessHistory {
                current,
                previous: None,
                duplicate_period: None,
                updated_at,
            };
            runs.insert(node_id, fresh);
            return false;
        };
        history.updated_at = updated_at;
        if history.current.id == run {
            history.current = current;
            return false;
        }
        let returned = history.previous.as_ref().is_some_and(|it| it.id == run);
        history.previous = Some(std::mem::replace(&mut history.current, current));
        let period = history
            .duplicate_period
            .filter(|(_, last)| last.elapsed() <= DUPLICATE_ID_TTL);
        if returned {
            let first = period.map_or(updated_at, |(first, _)| first);
            history.duplicate_period = Some((first, updated_at));
        }
        returned && period.is_none()
    }

    /// Whether a process other than `run` shares the id, has the session, and is still within its time slice.
    pub(super) fn is_reserved_by_duplicate(&self, node_id: NodeId, run: Uuid) -> bool {
        let runs = self.runs.lock();
        let is_reserved = runs.get(&node_id).is_some_and(|it| {
            it.duplicate(node_id).is_some()
                && it.current.id != run
                && it.updated_at.elapsed() < SESSION_TIME_SLICE
        });
        drop(runs);
        is_reserved && self.is_live(node_id)
    }

    /// Ids that two processes have used within the last minutes.
    pub fn duplicates(&self) -> Vec<DuplicateNodeId> {
        let runs = self.runs.lock();
        let found = runs.iter().filter_map(|(id, it)| it.duplicate(*id));
        found.collect()
    }

    /// Returns the two processes that share this id, if it is a duplicate.
    pub fn duplicate_of(&self, node_id: NodeId) -> Option<DuplicateNodeId> {
        let runs = self.runs.lock();
        runs.get(&node_id)?.duplicate(node_id)
    }

    /// Registers a session and cancels the node's previous one, because a node has only one session.
    pub fn register(
        &self,
        node_id: NodeId,
        info: ReportedNodeStatus,
        cancel: CancellationToken,
    ) -> (SessionGuard<'_>, NodeRequestQueue) {
        self.seatless().remove(&node_id);
        let mut live = self.live.lock();
        if let Some(old) = live.get(&node_id) {
            old.cancel.cancel();
        }
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let (request_sender, requests) = NodeRequestQueue::new();
        let entry = SessionEntry {
            number,
            last_message_at: Instant::now(),
            info,
            cancel,
            node_clock_ms: 0,
            stale_names: Vec::new(),
            observation: SessionObservation::default(),
            request_sender,
        };
        live.insert(node_id, entry);
        let guard = SessionGuard {
            sessions: self,
            node_id,
            number,
        };
        (guard, requests)
    }

    /// The channel for sending requests to the node; `None` without a live session.
    pub fn request_sender(&self, node_id: NodeId) -> Option<mpsc::Sender<QueuedNodeRequest>> {
        let live = self.live.lock();
        live.get(&node_id)
            .filter(|entry| entry.last_message_at.elapsed() < SILENCE_TIMEOUT)
            .map(|entry| entry.request_sender.clone())
    }

    /// Milliseconds since the node's last message, if it has a session with this manager.
    pub fn last_message_age_ms(&self, node_id: NodeId) -> Option<u64> {
        let live = self.live.lock();
        let last_message_at = live.get(&node_id)?.last_message_at;
        Some(last_message_at.elapsed().as_millis() as u64)
    }

    pub fn is_live(&self, node_id: NodeId) -> bool {
        let live = self.live.lock();
        live.get(&node_id)
            .is_some_and(|entry| entry.last_message_at.elapsed() < SILENCE_TIMEOUT)
    }

    pub fn info(&self, node_id: NodeId) -> Option<ReportedNodeStatus> {
        let live = self.live.lock();
        live.get(&node_id)
            .filter(|entry| entry.last_message_at.elapsed() < SILENCE_TIMEOUT)
            .map(|entry| entry.info)
    }

    /// What this leader knows of a node, for its conditions.
    pub fn observe(&self, state: &ClusterState, node: &NodeRecord) -> NodeObservation {
        let access_revision = self.access.confirmed_revision(state, node.id, &node.fleet);
        let live = self.live.lock();
        let entry = live
            .get(&node.id)
            .filter(|entry| entry.last_message_at.elapsed() < SILENCE_TIMEOUT);
        NodeObservation {
            session: entry.map(|entry| entry.observation.clone()),
            access_revision,
        }
    }

    /// The nodes that use a backend's last known addresses, with those names.
    pub fn stale_names(&self) -> Vec<(NodeId, Vec<StaleName>)> {
        let live = self.live.lock();
        let affected = live
            .iter()
            .filter(|(_, entry)| !entry.stale_names.is_empty());
        affected
            .map(|(id, entry)| (*id, entry.stale_names.clone()))
            .collect()
    }
}

impl SessionGuard<'_> {
    /// Changes this session's entry, unless a newer session has replaced it.
    fn update(&self, change: impl FnOnce(&mut SessionEntry)) {
        if let Some(entry) = self.sessions.live.lock().get_mut(&self.node_id)
            && entry.number == self.number
        {
            change(entry);
        }
    }

    pub fn set_relay(&self, relayed_by: Option<String>) {
        self.update(|entry| entry.observation.relayed_by = relayed_by);
    }

    /// Stores the faults that a heartbeat reports.
    pub fn set_faults(
        &self,
        stale_names: Vec<StaleName>,
        accept_error: Option<String>,
        clock_offset_ms: i64,
    ) {
        self.update(|entry| {
            entry.stale_names = stale_names;
            entry.observation.accept_error = accept_error;
            entry.observation.clock_offset_ms = clock_offset_ms;
        });
    }

    /// Stores the node's latest boot clock reading. Each lease echoes it, so that the node can deduct the time elapsed since.
    pub fn set_node_clock(&self, boot_ms: u64) {
        self.update(|entry| entry.node_clock_ms = boot_ms);
    }

    pub fn node_clock_ms(&self) -> u64 {
        let live = self.sessions.live.lock();
        live.get(&self.node_id)
            .map_or(0, |entry| entry.node_clock_ms)
    }

    /// Records that a message arrived from the node, and its readiness if given.
    pub fn record_activity(&self, ready: Option<bool>) {
        self.update(|entry| {
            entry.last_message_at = Instant::now();
            entry.info.ready = ready.unwrap_or(entry.info.ready);
        });
    }
}

impl Drop for SessionGuard<'_> {
    fn drop(&mut self) {
        let mut live = self.sessions.live.lock();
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

    fn location(gateway: &str, port: u16) -> NodeAddresses {
        NodeAddresses {
            gateway: gateway.into(),
            peer: Some(SocketAddr::from(([203, 0, 113, 1], port))),
        }
    }

    #[test]
    fn two_behind_one_router_at_one_private_address_are_told_apart_by_their_connections() {
        let sessions = SessionRegistry::default();
        let id = NodeId(Uuid::from_u128(1));
        let [one, two] = [1, 2].map(Uuid::from_u128);
        for (run, port) in [(one, 40_001), (two, 40_002), (one, 40_003)] {
            sessions.record_run(id, run, &location("192.168.0.10:8080", port));
        }
        let duplicate = sessions.duplicate_of(id).expect("both are seen");
        let expected = [40_003, 40_002]
            .map(|port| format!("192.168.0.10:8080 (connected from 203.0.113.1:{port})"));
        assert_eq!(duplicate.addresses, expected);
    }

    #[test]
    fn a_node_that_waited_for_a_seat_and_went_away_waits_no_more_and_keeps_its_place() {
        let sessions = SessionRegistry::default();
        let id = NodeId(Uuid::from_u128(1));
        assert!(sessions.record_no_seat(id, "edge-1"));
        let position = sessions.refresh_waiter(id);
        sessions.mark_waiter_disconnected(id);
        assert!(sessions.waiter_names().is_empty());
        assert_eq!(sessions.refresh_waiter(id), position);
        assert_eq!(sessions.waiter_names(), ["edge-1"]);
    }

    #[test]
    fn a_session_that_ends_late_ends_no_newer_one() {
        let sessions = SessionRegistry::default();
        let id = NodeId(Uuid::from_u128(1));
        let begin =
            || sessions.register(id, ReportedNodeStatus::default(), CancellationToken::new());
        let (oldest, _requests) = begin();
        let (second, _requests) = begin();
        drop(second);
        assert!(!sessions.is_live(id));
        let (_third, _requests) = begin();
        drop(oldest);
        assert!(sessions.is_live(id));
    }

    #[test]
    fn a_process_that_returns_after_another_is_told_from_one_that_restarted() {
        let sessions = SessionRegistry::default();
        let id = NodeId(Uuid::from_u128(1));
        let [one, two, three] = [1, 2, 3].map(Uuid::from_u128);
        let [here, there] = ["10.0.0.1:8080", "10.0.0.2:8080"].map(|at| location(at, 1));
        for run in [one, one, two, three] {
            assert!(!sessions.record_run(id, run, &here), "restarts");
        }
        assert!(sessions.duplicates().is_empty());
        assert!(
            !sessions.is_reserved_by_duplicate(id, two),
            "no twin is known"
        );
        assert!(sessions.record_run(id, two, &there), "it lives");
        assert!(
            !sessions.is_reserved_by_duplicate(id, three),
            "it has no session"
        );
        let (session, _requests) =
            sessions.register(id, ReportedNodeStatus::default(), CancellationToken::new());
        assert!(sessions.is_reserved_by_duplicate(id, three));
        assert!(!sessions.is_reserved_by_duplicate(id, two), "it is its own");
        drop(session);
        assert!(!sessions.record_run(id, three, &here), "told once");
        let duplicates = sessions.duplicates();
        assert_eq!(duplicates.len(), 1);
        assert_eq!(duplicates[0].id, id);
        assert_eq!(duplicates[0].addresses, ["10.0.0.1:8080", "10.0.0.2:8080"]);
        assert_eq!(
            sessions.duplicate_of(id).map(|it| it.addresses),
            Some(duplicates[0].addresses.clone())
        );
        let other = NodeId(Uuid::from_u128(2));
        assert_eq!(sessions.duplicate_of(other), None);
    }
}
