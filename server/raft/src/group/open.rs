//! The group's configuration, and the startup of Raft and its background tasks.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use krakend_proto::tls::ReloadableTls;
use krakend_storage::{DiskFaultInjector, DurationHistogram, LogPosition};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use super::{
    GroupInner,
    alarms::ActiveAlarms,
    clock_skew,
    confirm::VoterConnections,
    data_dir::{self, OpenedStorage},
    disk::{self, DiskSettings},
    divergence, fetch_snapshot, known_managers, leader_watch,
    proposal_queue::ProposalQueue,
    read_coalescer::PerRuntimeReadCoalescers,
    replace,
    retention::SnapshotSettings,
    snapshots, status,
    status::LeadershipStatus,
};
use crate::{
    error::OpenError,
    feature_level::record_level,
    network::{LocalManager, NetworkFactory, PeerClient, PeerDialer, WallClock},
    rt,
    store::{LatestVote, LogStorage, LogStore, StateMachine, build_snapshot},
    timers::RaftTimers,
    types::{ManagerNode, Raft},
};

/// Raft gets dedicated threads, so that it does not queue behind the manager's other work: half of the processors, at most four.
/// A small machine gets one, because handing tasks between two threads would cost more than it gains.
fn raft_thread_count() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    (processors / 2).clamp(1, 4)
}

/// The shortest interval between state comparisons. Hashing a whole state costs each manager some CPU.
const DIVERGENCE_CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// The configuration of this manager's Raft instance.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// The directory for all persistent data.
    pub data_dir: PathBuf,
    /// This manager's name and advertised addresses.
    pub manager: ManagerNode,
    /// The configured peers, as `host:port`. They are contacted when this manager's files are damaged.
    pub peers: Vec<String>,
    pub timers: RaftTimers,
    pub snapshots: SnapshotSettings,
    pub disk: DiskSettings,
    /// How often the leader compares the managers' states.
    pub divergence_check_interval: Duration,
    /// The memory that this manager may use, which it reports to the leader.
    pub memory_bytes: u64,
    /// Lets tests fail the fsyncs of the log.
    pub sync_fault: Option<DiskFaultInjector>,
}

impl GroupConfig {
    /// Creates a configuration with the defaults for a local network.
    pub fn new(data_dir: PathBuf, manager: ManagerNode) -> Self {
        Self {
            data_dir,
            manager,
            peers: Vec::new(),
            timers: RaftTimers::lan(),
            snapshots: SnapshotSettings::default(),
            disk: DiskSettings::default(),
            divergence_check_interval: DIVERGENCE_CHECK_INTERVAL,
            memory_bytes: u64::MAX,
            sync_fault: None,
        }
    }
}

impl GroupInner {
    /// The future is boxed so that openraft's generic code is compiled once, here. The body of an
    /// `async fn` is compiled again in each crate that awaits it.
    pub(super) fn open(
        config: GroupConfig,
        tls: Option<ReloadableTls>,
        clock: WallClock,
    ) -> BoxFuture<'static, Result<Arc<Self>, OpenError>> {
        Box::pin(async move {
            config.timers.config(config.snapshots.keep_entries)?;
            let dialer = PeerDialer::new(tls);
            let storage_config = config.clone();
            let storage = rt::spawn_blocking(move || data_dir::open(&storage_config))
                .await
                .map_err(|error| OpenError::Raft(error.to_string()))??;
            Self::start(config, storage, dialer, clock).await
        })
    }

    /// Starts Raft and the background tasks that monitor it.
    pub(crate) async fn start(
        config: GroupConfig,
        storage: OpenedStorage,
        dialer: PeerDialer,
        clock: WallClock,
    ) -> Result<Arc<Self>, OpenError> {
        let raft_config = config.timers.config(config.snapshots.keep_entries)?;
        let tls = dialer.tls();
        let local = Arc::new(LocalManager::new(
            config.data_dir,
            config.manager,
            storage.identity.clone(),
            storage.shared.clone(),
            clock.clone(),
        ));
        local.capacities.set_own_memory(config.memory_bytes);
        fetch_missing_snapshot(&storage, &dialer, &local).await?;
        build_missing_snapshot(&storage).await?;
        let OpenedStorage {
            lock,
            log,
            files,
            shared,
            write_behind,
            peer_addresses,
            ..
        } = storage;
        let runtime =
            rt::RaftThreadPool::new(raft_thread_count(), "raft").map_err(OpenError::Thread)?;
        let identity_owner = local.clone();
        let level_recorder = Arc::new(move |level| {
            let saved = identity_owner.update_identity(|identity| record_level(identity, level));
            saved.map_err(std::io::Error::other)
        });
        let machine = StateMachine::new(
            shared.clone(),
            write_behind.clone(),
            files.clone(),
            level_recorder,
        );
        let network = NetworkFactory::new(
            dialer.clone(),
            local.clone(),
            config.timers.response_timeout(),
        );
        let latest_vote = LatestVote::default();
        shared.is_starting.store(true, Ordering::SeqCst);
        let start = Raft::new(
            local.id(),
            raft_config,
            network,
            LogStorage::new(log.clone(), latest_vote.clone()),
            machine,
        );
        let raft = match runtime.spawn(start).await {
            Ok(Ok(raft)) => raft,
            Ok(Err(error)) => return Err(abort_start(runtime, &log, error.to_string()).await),
            Err(error) => return Err(abort_start(runtime, &log, error.to_string()).await),
        };
        shared.is_starting.store(false, Ordering::SeqCst);
        let inner = Arc::new(Self {
            raft,
            peers: PeerClient::new(dialer, local.clone()),
            local,
            files,
            shared,
            log,
            write_behind,
            tls,
            timers: config.timers,
            alarms: ActiveAlarms::new(clock),
            disk: watch::Sender::default(),
            proposals: ProposalQueue::default(),
            commits: DurationHistogram::default(),
            reads: PerRuntimeReadCoalescers::default(),
            latest_vote,
            voter_connections: VoterConnections::default(),
            fetch_permits: Arc::new(Semaphore::new(1)),
            leadership: watch::Sender::new(LeadershipStatus::default()),
            forming: tokio::sync::Mutex::default(),
            waiting_reason: watch::Sender::new(None),
            fault: watch::Sender::new(None),
            leader_changes: AtomicU64::new(0),
            watched_leader: watch::Sender::new(None),
            dead_leader: watch::Sender::new(None),
            runtime_handle: runtime.handle(),
            runtime: Mutex::new(None),
            lock: Mutex::new(lock),
            relay: super::relay::RelayHandlerSlot::default(),
            stream_relay: super::relay_stream::StreamRelay::default(),
        });
        runtime.spawn(status::watch_leadership(Arc::downgrade(&inner)));
        runtime.spawn(clock_skew::watch(Arc::downgrade(&inner)));
        runtime.spawn(status::watch_health(Arc::downgrade(&inner)));
        runtime.spawn(leader_watch::run(Arc::downgrade(&inner)));
        runtime.spawn(snapshots::run(Arc::downgrade(&inner), config.snapshots));
        runtime.spawn(divergence::run(
            Arc::downgrade(&inner),
            config.divergence_check_interval,
        ));
        runtime.spawn(disk::run(Arc::downgrade(&inner), config.disk));
        runtime.spawn(known_managers::run(Arc::downgrade(&inner)));
        runtime.spawn(replace::run(Arc::downgrade(&inner), peer_addresses));
        *inner.runtime.lock() = Some(runtime);
        Ok(inner)
    }
}

/// Fetches a snapshot from a peer if the log has been purged beyond both the applied state and the newest snapshot.
async fn fetch_missing_snapshot(
    storage: &OpenedStorage,
    dialer: &PeerDialer,
    local: &LocalManager,
) -> Result<(), OpenError> {
    let summary = storage.log.summary().await?;
    let Some(purged) = summary.purged.map(|it| it.index) else {
        return Ok(());
    };
    if storage.last_covered.is_some_and(|it| it.index >= purged) {
        return Ok(());
    }
    let peer_addresses = &storage.peer_addresses;
    if peer_addresses.is_empty() {
        storage.log.close().await;
        return Err(OpenError::StateLost { purged });
    }
    let snapshot =
        fetch_snapshot::fetch(dialer, local, &storage.files, peer_addresses, purged).await;
    Ok(fetch_snapshot::truncate_conflicts(&storage.log, snapshot.position).await?)
}

/// Builds a snapshot if none reaches the start of the log. When the log ends before the applied state, Raft purges it up to that
/// state at startup, and then needs a snapshot that covers the purged entries. This happens when a follower applies committed
/// entries before its own fsync, writes the state, and then loses power.
async fn build_missing_snapshot(storage: &OpenedStorage) -> Result<(), OpenError> {
    let summary = storage.log.summary().await?;
    let index = |it: Option<LogPosition>| it.map_or(0, |it| it.index);
    let state = storage.shared.read().clone();
    let applied = state.last_applied.map_or(0, |it| it.index);
    let log_start = if index(summary.last) < applied {
        applied
    } else {
        index(summary.purged)
    };
    let newest = storage.files.newest()?.map(|it| it.position);
    if applied < log_start || log_start <= index(newest) {
        return Ok(());
    }
    tracing::warn!(
        applied,
        "no snapshot reaches the start of the log: writing one"
    );
    let files = storage.files.clone();
    let written = rt::spawn_blocking(move || build_snapshot(&state, &files)).await;
    let to_error = |error: &dyn std::fmt::Display| OpenError::Raft(error.to_string());
    let written = written.map_err(|error| to_error(&error))?;
    written.map(drop).map_err(|error| to_error(&error))
}

/// Shuts down the runtime and the log after a failed start.
async fn abort_start(runtime: rt::RaftThreadPool, log: &LogStore, reason: String) -> OpenError {
    runtime.shutdown_background();
    log.close().await;
    OpenError::Raft(reason)
}
