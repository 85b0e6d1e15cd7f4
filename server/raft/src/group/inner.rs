//! The state that the group's handle, peer service and background tasks share.

use std::{
    fmt,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use krakend_proto::tls::ReloadableTls;
use krakend_storage::{DataDirLock, DurationHistogram, SnapshotFiles};
use openraft::{ServerState, async_runtime::WatchReceiver};
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::watch};
use uuid::Uuid;

use super::{
    alarms::ActiveAlarms, confirm::VoterConnections, disk::DiskStats,
    proposal_queue::ProposalQueue, read::ReadIndexOutcome,
    read_coalescer::PerRuntimeReadCoalescers, status::LeadershipStatus,
};
use crate::{
    network::{LocalManager, PeerClient},
    rt,
    store::{LatestVote, LogStore, SharedAppliedState, WriteBehind},
    timers::RaftTimers,
    types::{GroupMember, MemberId, Raft},
};

/// Delay before retrying an operation that is waiting for a leader.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The shared state behind a [`super::GroupHandle`].
pub(crate) struct GroupInner {
    pub(crate) raft: Raft,
    pub(crate) local: Arc<LocalManager>,
    pub(crate) files: SnapshotFiles,
    pub(super) shared: Arc<SharedAppliedState>,
    pub(super) log: LogStore,
    pub(super) write_behind: Arc<WriteBehind>,
    pub(super) peers: PeerClient,
    pub(super) tls: Option<ReloadableTls>,
    pub(super) timers: RaftTimers,
    pub(super) leadership: watch::Sender<LeadershipStatus>,
    /// Serialises this manager's formation steps and its handling of grant requests. Holds the configured peers (`host:port`).
    pub(super) forming: tokio::sync::Mutex<Vec<String>>,
    /// Why this manager is not a member yet, according to its latest formation step.
    pub(super) waiting_reason: watch::Sender<Option<String>>,
    pub(super) alarms: ActiveAlarms,
    /// The result of the latest disk check.
    pub(super) disk: watch::Sender<DiskStats>,
    pub(super) proposals: ProposalQueue,
    /// Measures the time from a proposal's arrival at this leader until it is committed and applied.
    pub(super) commits: DurationHistogram,
    /// Coalesces the read index requests of concurrent linearizable reads.
    pub(super) reads: PerRuntimeReadCoalescers<ReadIndexOutcome>,
    /// This manager's latest vote, readable without going through the Raft core.
    pub(crate) latest_vote: LatestVote,
    /// The connections on which this manager confirms its leadership with the other voters.
    pub(super) voter_connections: VoterConnections,
    /// Allows one peer at a time to fetch a snapshot. The permit is held until the last chunk is sent.
    pub(super) fetch_permits: Arc<tokio::sync::Semaphore>,
    pub(super) fault: watch::Sender<Option<String>>,
    pub(super) leader_changes: AtomicU64,
    /// The leader to which a connection is open for detecting its exit.
    pub(super) watched_leader: watch::Sender<Option<MemberId>>,
    /// The leader whose process was seen to exit, and its term.
    pub(super) dead_leader: watch::Sender<Option<(MemberId, u64)>>,
    /// A handle to Raft's runtime; `None` in a simulation.
    pub(super) runtime_handle: Option<Handle>,
    /// The runtime that Raft runs on; `None` after stopping.
    pub(super) runtime: Mutex<Option<rt::RaftThreadPool>>,
    pub(super) lock: Mutex<Option<DataDirLock>>,
    /// The handler for application requests that other managers relay to this one.
    pub(super) relay: super::relay::RelayHandlerSlot,
    pub(super) stream_relay: super::relay_stream::StreamRelay,
}

impl fmt::Debug for GroupInner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupInner")
            .field("id", &self.local.id())
            .finish_non_exhaustive()
    }
}

impl GroupInner {
    pub(super) fn is_leader(&self) -> bool {
        self.raft.server_metrics().borrow_watched().state == ServerState::Leader
    }

    /// Returns the leader's id and current address, if the leader is another manager.
    pub(super) fn remote_leader(&self) -> Option<(MemberId, GroupMember)> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader?;
        if leader == metrics.id {
            return None;
        }
        let mut member = metrics.membership_config.get_node(&leader)?.clone();
        member.node.raft_address = self.local.address_book.raft_address(leader, &member);
        Some((leader, member))
    }

    pub(super) fn group_id(&self) -> Option<Uuid> {
        self.local.identity().group_id
    }

    /// Stops everything without transferring leadership. Safe to call twice.
    pub(super) async fn stop(&self) {
        // An error means that Raft has already stopped.
        let _ = self.raft.shutdown().await;
        self.log.close().await;
        let write_behind = self.write_behind.clone();
        let _ = rt::spawn_blocking(move || write_behind.close()).await;
        self.stop_runtime();
        drop(self.lock.lock().take());
    }

    fn stop_runtime(&self) {
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            runtime.shutdown_background();
        }
    }
}

impl Drop for GroupInner {
    fn drop(&mut self) {
        self.stop_runtime();
    }
}
