//! A simulated machine that runs one manager. Its disk persists while the process crashes and restarts.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use krakend_domain::{Command, Digest, TokenRecord, TokenRole};
use krakend_storage::{DiskSpace, ManagerIdentity, SnapshotFiles};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use uuid::Uuid;

use super::{
    disk::SimulatedDisk,
    log::LogStore,
    membership_reconciler::MembershipReconciler,
    network::MachineId,
    world::{ProcessId, SimulatedWorld, world},
};
use crate::{
    codec,
    group::{DiskSettings, GroupConfig, GroupHandle, OpenedStorage, SnapshotSettings},
    rt,
    store::{SharedAppliedState, WriteBehind},
    timers::RaftTimers,
    types::ManagerNode,
};

/// The arbitrary wall-clock time at which all machines' clocks start.
const START_TIME_MS: u64 = 1_800_000_000_000;

/// A handle to a simulated machine. Clones refer to the same machine.
#[derive(Clone)]
pub(super) struct SimulatedMachine(Arc<SimulatedMachineState>);

struct SimulatedMachineState {
    machine_id: MachineId,
    /// The id of the manager on this machine. It changes with each wipe.
    id: Mutex<Uuid>,
    dir: PathBuf,
    disk: SimulatedDisk,
    peers: Vec<String>,
    expect: usize,
    timers: Mutex<RaftTimers>,
    /// How far this machine's clock is ahead of the true time.
    ahead_ms: Arc<AtomicI64>,
    process: Mutex<ManagerProcess>,
}

#[derive(Default)]
struct ManagerProcess {
    process_id: Option<ProcessId>,
    group: Option<GroupHandle>,
}

pub(super) fn address(machine_id: MachineId) -> String {
    format!("machine-{machine_id}:7001")
}

fn node(machine_id: MachineId) -> ManagerNode {
    ManagerNode {
        name: format!("machine-{machine_id}"),
        raft_address: address(machine_id),
        node_address: String::new(),
        http_address: String::new(),
    }
}

/// Creates the data directory of a new manager, and returns the manager's id.
fn create_data_dir(dir: &Path) -> Uuid {
    let mut identity = ManagerIdentity::generate();
    identity.manager_id = rt::new_id();
    identity.store_id = rt::new_id();
    std::fs::create_dir_all(dir).expect("a directory");
    identity.save(dir).expect("an identity");
    identity.manager_id
}

impl SimulatedMachine {
    /// Creates a machine with an empty disk. Its manager forms a group with `peers`, or joins their group if `expect` is 1.
    pub(super) fn new(
        machine_id: MachineId,
        dir: PathBuf,
        peers: Vec<String>,
        expect: usize,
    ) -> Self {
        let id = create_data_dir(&dir);
        world().net().listen(&address(machine_id), machine_id, None);
        Self(Arc::new(SimulatedMachineState {
            machine_id,
            id: Mutex::new(id),
            dir,
            disk: SimulatedDisk::new(),
            peers,
            expect,
            timers: Mutex::new(RaftTimers::lan()),
            ahead_ms: Arc::default(),
            process: Mutex::default(),
        }))
    }

    pub(super) fn machine_id(&self) -> MachineId {
        self.0.machine_id
    }

    pub(super) fn id(&self) -> Uuid {
        *self.0.id.lock()
    }

    /// Returns the running manager's process id and handle, once it has opened its data.
    pub(super) fn group(&self) -> Option<(ProcessId, GroupHandle)> {
        let process = self.0.process.lock();
        process.process_id.zip(process.group.clone())
    }

    pub(super) fn process_id(&self) -> Option<ProcessId> {
        self.0.process.lock().process_id
    }

    /// Runs `work` in the manager's process. Returns `None` if the manager has not started yet, crashes, or exceeds `timeout`.
    pub(super) async fn call<T, F>(
        &self,
        timeout: Duration,
        work: impl FnOnce(GroupHandle) -> F,
    ) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let (process_id, group) = self.group()?;
        let work = work(group);
        let (sender, receiver) = oneshot::channel();
        world().spawn(process_id, async move { drop(sender.send(work.await)) });
        rt::timeout(timeout, receiver).await.ok()?.ok()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.group()
            .is_some_and(|(_, group)| group.leadership().borrow().is_me)
    }

    /// Sets the Raft timers, which take effect at the next start.
    pub(super) fn set_timers(&self, timers: RaftTimers) {
        *self.0.timers.lock() = timers;
    }

    pub(super) fn set_clock(&self, ahead_ms: i64) {
        self.0.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    pub(super) fn set_slow_disk(&self, slow: bool) {
        self.0.disk.set_speed(slow);
    }

    pub(super) fn stall_disk(&self, duration: Duration) {
        self.0.disk.stall(duration);
    }

    /// Starts the manager, unless it is already running.
    pub(super) fn start(&self) {
        let world = world();
        if self.process_id().is_some() {
            return;
        }
        let process_id = world.new_process();
        self.0.process.lock().process_id = Some(process_id);
        world.net().register_process(process_id, self.machine_id());
        world.net().set_powered_off(self.machine_id(), false);
        world.record("start", &[self.machine_id(), process_id.0]);
        let machine = self.clone();
        world.spawn(process_id, async move { machine.run(process_id).await });
    }

    /// Kills the manager's process. A power loss may also lose writes that were not fsynced.
    pub(super) fn crash(&self, is_power_loss: bool) {
        let world = world();
        let ManagerProcess { process_id, group } = std::mem::take(&mut *self.0.process.lock());
        let Some(process_id) = process_id else { return };
        world
            .net()
            .listen(&address(self.machine_id()), self.machine_id(), None);
        world
            .net()
            .set_powered_off(self.machine_id(), is_power_loss);
        world.kill(process_id);
        drop(group);
        let lost = world.random(|random| self.0.disk.crash(is_power_loss, random));
        world.record(
            "crash",
            &[self.machine_id(), u64::from(is_power_loss), lost as u64],
        );
    }

    /// Kills the manager and erases its data. The next start runs a new manager with a new id.
    pub(super) fn wipe(&self) {
        self.crash(true);
        self.0.disk.wipe();
        std::fs::remove_dir_all(&self.0.dir).expect("a directory");
        let id = create_data_dir(&self.0.dir);
        *self.0.id.lock() = id;
    }

    /// Kills the process and drops the last `count` log entries, but preserves the applied state on disk.
    pub(super) fn lose_entries(&self, count: usize) {
        let Some((_, group)) = self.group() else {
            return;
        };
        let state = group.applied_state();
        drop(group);
        self.crash(false);
        self.0.disk.lose_entries(state, count);
    }

    async fn run(&self, process_id: ProcessId) {
        let world = world();
        world.spawn(process_id, self.0.disk.clone().sync_forever());
        let storage = match self.open().await {
            Ok(storage) => storage,
            Err(error) => return world.fail(format!("machine {}: {error}", self.machine_id())),
        };
        let shared = storage.shared.clone();
        let ahead_ms = self.0.ahead_ms.clone();
        let clock_world = world.clone();
        let clock = move || {
            let now_ms = START_TIME_MS + clock_world.elapsed().as_millis() as u64;
            now_ms.saturating_add_signed(ahead_ms.load(Ordering::Relaxed))
        };
        let group = GroupHandle::simulated(self.config(), storage, Arc::new(clock)).await;
        let group = match group {
            Ok(group) => group,
            Err(error) => return world.fail(format!("machine {}: {error}", self.machine_id())),
        };
        let service = group.service(None);
        world.net().listen(
            &address(self.machine_id()),
            self.machine_id(),
            Some((process_id, service)),
        );
        self.0.process.lock().group = Some(group.clone());
        world.spawn(process_id, watch_leader(world.clone(), group.clone()));
        world.spawn(
            process_id,
            persist_state(world.clone(), self.0.disk.clone(), shared),
        );
        world.spawn(
            process_id,
            watch_fault(world.clone(), self.machine_id(), group.clone()),
        );
        world.spawn(process_id, run_leader_tasks(group.clone()));
        if let Err(error) = group.form(&self.0.peers, self.0.expect).await {
            world.fail(format!(
                "machine {} forms no group: {error}",
                self.machine_id()
            ));
        }
    }

    async fn open(&self) -> Result<OpenedStorage, crate::error::OpenError> {
        let identity = ManagerIdentity::load_or_create(&self.0.dir)?;
        let files = SnapshotFiles::open(&self.0.dir.join("snapshots"))?;
        let snapshot = files.newest_verified(drop)?.map(|it| it.position);
        let current = self.0.disk.state();
        let applied = current.last_applied.as_ref().map(codec::position);
        Ok(OpenedStorage {
            lock: None,
            identity,
            log: LogStore::Simulated(self.0.disk.clone()),
            files,
            shared: SharedAppliedState::new(current),
            write_behind: WriteBehind::disabled(),
            peer_addresses: self.peer_addresses(),
            last_covered: applied.max(snapshot),
        })
    }

    fn peer_addresses(&self) -> Vec<String> {
        let own = address(self.machine_id());
        let peer_addresses = self.0.peers.iter().filter(|it| **it != own);
        peer_addresses.cloned().collect()
    }

    fn config(&self) -> GroupConfig {
        let mut config = GroupConfig::new(self.0.dir.clone(), node(self.machine_id()));
        config.peers = self.0.peers.clone();
        config.timers = *self.0.timers.lock();
        config.snapshots = SnapshotSettings {
            threshold_bytes: 4 * 1024,
            interval: Duration::from_secs(3),
            keep_entries: 8,
            keep_bytes: 512,
            poll_interval: Duration::from_millis(500),
        };
        config.disk = DiskSettings {
            reserve_bytes: Some(0),
            probe: Arc::new(|_| {
                Ok(DiskSpace {
                    total: 1 << 40,
                    available: 1 << 39,
                })
            }),
            ..DiskSettings::default()
        };
        config.divergence_check_interval = Duration::from_secs(4);
        config
    }
}

/// Reports each term in which this manager leads to the invariant checker.
async fn watch_leader(world: SimulatedWorld, group: GroupHandle) {
    let mut metrics = group.metrics();
    loop {
        let current = {
            let metrics = metrics.borrow_watched();
            let is_leader = metrics.state == openraft::ServerState::Leader;
            is_leader.then_some((metrics.vote.leader_id.term, metrics.id.0))
        };
        if let Some((term, id)) = current {
            world.invariants().record_leader(term, id);
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Stands in for sled: stores the applied state on the simulated disk at random intervals.
async fn persist_state(
    world: SimulatedWorld,
    disk: SimulatedDisk,
    shared: Arc<SharedAppliedState>,
) {
    loop {
        let pause = world.random(|random| random.millis(50..900));
        world.sleep(pause).await;
        disk.store_state(shared.read().clone());
    }
}

async fn watch_fault(world: SimulatedWorld, machine_id: MachineId, group: GroupHandle) {
    let reason = group.fatal().await;
    world.fail(format!("machine {machine_id}: Raft has died: {reason}"));
}

/// Stands in for the control loops that a real manager runs while it is the leader.
async fn run_leader_tasks(group: GroupHandle) {
    let mut leadership = group.leadership();
    loop {
        let current = *leadership.borrow_and_update();
        if current.is_me {
            begin_term(&group, current.term).await;
            let mut reconciler = MembershipReconciler::new();
            while group.leadership().borrow().is_me {
                reconciler.step(&group).await;
                rt::sleep(Duration::from_millis(250)).await;
            }
        } else if leadership.changed().await.is_err() {
            return;
        }
    }
}

async fn begin_term(group: &GroupHandle, term: u64) {
    let deadline = || rt::Instant::now() + Duration::from_secs(5);
    if group.stale().state.meta().group_id.is_none() {
        let group_id = group.group_id().unwrap_or_default();
        let first = Command::Bootstrap {
            group_id,
            first_token: TokenRecord {
                id: group_id,
                name: "admin".into(),
                role: TokenRole::Admin,
                sha256: Digest([7; 32]),
                created_by: "bootstrap".into(),
                expires_ms: None,
            },
        };
        // If this fails, the next leader retries it.
        let _ = group.propose(first, deadline()).await;
    }
    let elected = Command::LeaderElected {
        manager_id: group.identity().manager_id,
        term,
    };
    let _ = group.propose(elected, deadline()).await;
}
