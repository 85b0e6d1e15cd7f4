use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError, atomic::AtomicU64},
    time::Duration,
};

use krakend_proto::tls::ReloadableTls;
use krakend_storage::{DataDirLock, DurationHistogram, SnapshotFiles};
use openraft::{ServerState, async_runtime::WatchReceiver};
use tokio::{runtime::Handle, sync::watch};
use uuid::Uuid;

use super::{
    alarms::ActiveAlarms, confirm::VoterConnections, disk::DiskStats,
    proposal_queue::ProposalQueue, read::ReadIndexOutcome, read_coalescer::CoalescerPerRuntime,
    status::LeadershipStatus,
};
use crate::{
    network::{LocalManager, PeerClient},
    rt,
    store::{LatestVote, LogStore, SharedAppliedState, WriteBehind},
    timers::RaftTimers,
    types::{GroupMember, MemberId, Raft},
};

/// Between two attempts of something that waits for a leader.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Everything behind a [`super::GroupHandle`].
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
    /// One step of forming at a time, ours or another manager's. Holds the peers that the settings name (`host:port`).
    pub(super) forming: tokio::sync::Mutex<Vec<String>>,
    /// What this manager waits for to become a member of the group, as its last step found it.
    pub(super) waiting_reason: watch::Sender<Option<String>>,
    pub(super) alarms: ActiveAlarms,
    /// What the last look at the disk found.
    pub(super) disk: watch::Sender<DiskStats>,
    pub(super) proposals: ProposalQueue,
    /// From a proposal's arrival here, at the leader, until it is committed and applied.
    pub(super) commits: DurationHistogram,
    /// Where linearizable reads wait for the leader's commit index.
    pub(super) reads: CoalescerPerRuntime<ReadIndexOutcome>,
    /// Whom this manager votes for.
    pub(crate) latest_vote: LatestVote,
    /// Where the others are asked whether they still do.
    pub(super) voter_connections: VoterConnections,
    /// Snapshots given to managers that ask for one: one at a time, until its last piece is on its way.
    pub(super) fetch_permits: Arc<tokio::sync::Semaphore>,
    pub(super) fault: watch::Sender<Option<String>>,
    pub(super) leader_changes: AtomicU64,
    /// The leader to whom a connection stands that tells of its end.
    pub(super) watched_leader: watch::Sender<Option<MemberId>>,
    /// The leader whose process was seen to end, and its term.
    pub(super) dead_leader: watch::Sender<Option<(MemberId, u64)>>,
    /// Where they run; a simulation has none.
    pub(super) runtime_handle: Option<Handle>,
    /// Raft's threads; gone after the stop.
    pub(super) runtime: Mutex<Option<rt::Pool>>,
    pub(super) lock: Mutex<Option<DataDirLock>>,
    /// Who answers what other managers relay to this one as leader.
    pub(super) relay: super::relay::RelayHandlerSlot,
}

impl fmt::Debug for GroupInner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inner")
            .field("id", &self.local.id())
            .finish_non_exhaustive()
    }
}

impl GroupInner {
    pub(super) fn is_leader(&self) -> bool {
        self.raft.server_metrics().borrow_watched().state == ServerState::Leader
    }

    /// The leader's id and where it is, when it is somebody else.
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

    /// Stops everything without handing over. Safe to call twice.
    pub(super) async fn stop(&self) {
        // An error means that it has stopped already.
        let _ = self.raft.shutdown().await;
        self.log.close().await;
        let write_behind = self.write_behind.clone();
        let _ = rt::spawn_blocking(move || write_behind.close()).await;
        self.stop_runtime();
        drop(
            self.lock
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .take(),
        );
    }

    fn stop_runtime(&self) {
        let runtime = self
            .runtime
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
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
