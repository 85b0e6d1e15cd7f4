//! Test helpers that run managers in one process, each with its own directory, port and handle.

pub mod small_disk;

pub use krakend_test_tools::wait_until;
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use krakend_domain::{Command, Digest, ManagerRecord, TokenRecord, TokenRole};
use krakend_raft::{
    AppliedProposal, DiskFaultInjector, DiskSettings, GroupConfig, GroupHandle, ManagerNode,
    OpenError, RaftTimers, SnapshotSettings,
};
use tempfile::TempDir;
use tokio::{net::TcpListener, sync::oneshot, task::JoinHandle};
use uuid::Uuid;

/// Longer than any operation takes, even on a busy machine.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(30);

pub fn raise_level(level: u32) -> Command {
    Command::RaiseFeatureLevel {
        level,
        by: "admin".into(),
    }
}

pub fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    now.as_millis() as u64
}

pub fn test_deadline() -> Instant {
    Instant::now() + TEST_TIMEOUT
}

pub fn reserved_address() -> String {
    format!("127.0.0.1:{}", krakend_test_ports::reserve())
}

pub struct TestManager {
    pub dir: TempDir,
    pub address: String,
    pub snapshots: SnapshotSettings,
    pub fault: DiskFaultInjector,
    pub timers: RaftTimers,
    /// How far this manager's clock is ahead of the real time, in milliseconds.
    pub ahead_ms: Arc<AtomicI64>,
    pub disk: DiskSettings,
    persistent_dir: Option<PathBuf>,
    running: Option<RunningManager>,
}

struct RunningManager {
    handle: GroupHandle,
    stop: oneshot::Sender<()>,
    server: JoinHandle<()>,
}

impl TestManager {
    /// Reserves a port and a directory; starts nothing.
    pub async fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            address: reserved_address(),
            snapshots: SnapshotSettings::default(),
            fault: DiskFaultInjector::default(),
            timers: RaftTimers::lan(),
            ahead_ms: Arc::default(),
            disk: DiskSettings::default(),
            persistent_dir: None,
            running: None,
        }
    }

    /// Creates a manager in a directory that outlives it, reusing the address stored there by an earlier run.
    pub async fn in_dir(dir: &Path) -> Self {
        let mut manager = Self::new().await;
        std::fs::create_dir_all(dir).unwrap();
        let address_file = dir.join("address");
        match std::fs::read_to_string(&address_file) {
            Ok(address) => manager.address = address,
            Err(_) => std::fs::write(&address_file, &manager.address).unwrap(),
        }
        manager.persistent_dir = Some(dir.into());
        manager
    }

    pub fn data_dir(&self) -> PathBuf {
        let dir = self.persistent_dir.as_deref().unwrap_or(self.dir.path());
        dir.join("data")
    }

    pub async fn start(&mut self) -> GroupHandle {
        self.try_start().await.unwrap()
    }

    pub async fn try_start(&mut self) -> Result<GroupHandle, OpenError> {
        let node = ManagerNode {
            name: format!("manager-{}", self.address),
            raft_address: self.address.clone(),
            node_address: String::new(),
            http_address: String::new(),
        };
        let mut config = GroupConfig::new(self.data_dir(), node);
        config.snapshots = self.snapshots;
        config.timers = self.timers;
        config.disk = self.disk.clone();
        config.sync_fault = Some(self.fault.clone());
        let ahead_ms = self.ahead_ms.clone();
        let skewed = move || now_ms().saturating_add_signed(ahead_ms.load(Ordering::Relaxed));
        let handle = GroupHandle::open(config, None, skewed).await?;
        let listener = TcpListener::bind(&self.address).await.unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let serving = handle.clone();
        let server = tokio::spawn(async move {
            let shutdown = async { drop(stopped.await) };
            serving.serve(listener, None, shutdown).await.unwrap();
        });
        self.running = Some(RunningManager {
            handle: handle.clone(),
            stop,
            server,
        });
        Ok(handle)
    }

    pub fn handle(&self) -> GroupHandle {
        self.running.as_ref().unwrap().handle.clone()
    }

    /// Simulates a crash: closes the port, then stops without transferring leadership.
    pub async fn crash(&mut self) {
        if let Some(running) = self.running.take() {
            drop(running.stop);
            running.server.await.unwrap();
            running.handle.crash().await;
        }
    }

    /// Shuts down gracefully, as on an operator's signal.
    pub async fn shutdown(&mut self) {
        if let Some(running) = self.running.take() {
            running.handle.shutdown().await;
            drop(running.stop);
            running.server.await.unwrap();
        }
    }
}

/// Starts `count` managers one after another, and forms their group.
pub async fn start_group(count: usize, snapshots: SnapshotSettings) -> Vec<TestManager> {
    start_group_with(count, |manager| manager.snapshots = snapshots).await
}

/// Like [`start_group`], but lets `configure` adjust each manager's settings.
pub async fn start_group_with(
    count: usize,
    configure: impl Fn(&mut TestManager),
) -> Vec<TestManager> {
    let mut managers = Vec::new();
    for _ in 0..count {
        let mut manager = TestManager::new().await;
        configure(&mut manager);
        managers.push(manager);
    }
    form_group(managers).await
}

/// Like [`start_group`], but puts each manager in a subdirectory of `dir`.
pub async fn start_group_in(
    dir: &Path,
    count: usize,
    snapshots: SnapshotSettings,
) -> Vec<TestManager> {
    let mut managers = Vec::new();
    for n in 0..count {
        let mut manager = TestManager::in_dir(&dir.join(n.to_string())).await;
        manager.snapshots = snapshots;
        managers.push(manager);
    }
    form_group(managers).await
}

pub async fn form_group(mut managers: Vec<TestManager>) -> Vec<TestManager> {
    let peers: Vec<String> = managers.iter().map(|it| it.address.clone()).collect();
    let mut forming = Vec::new();
    for manager in &mut managers {
        let handle = manager.start().await;
        let peers = peers.clone();
        forming.push(tokio::spawn(async move {
            let expect = peers.len();
            let task = tokio::time::timeout(TEST_TIMEOUT, handle.form(&peers, expect)).await;
            task.expect("the group forms").unwrap();
        }));
    }
    for task in forming {
        task.await.unwrap();
    }
    managers
}

pub fn bootstrap(group_id: Uuid) -> Command {
    Command::Bootstrap {
        group_id,
        first_token: TokenRecord {
            id: Uuid::new_v4(),
            name: "first".into(),
            role: TokenRole::Admin,
            sha256: Digest([7; 32]),
            created_by: "test".into(),
            expires_ms: None,
        },
    }
}

/// Returns a command that writes `n` to a test register, so that writes can be distinguished.
pub fn write(n: u64) -> Command {
    Command::RegisterManager(ManagerRecord {
        id: Uuid::from_u128(1),
        name: "register".into(),
        raft_address: String::new(),
        node_address: String::new(),
        http_address: String::new(),
        version: n.to_string(),
    })
}

/// Returns the value last written to the test register.
pub fn register_value(state: &krakend_domain::ClusterState) -> Option<u64> {
    let record = state.manager(Uuid::from_u128(1))?;
    record.version.parse().ok()
}

pub async fn propose(handle: &GroupHandle, command: Command) -> AppliedProposal {
    handle.propose(command, test_deadline()).await.unwrap()
}

/// Waits until all running managers agree on a leader, and returns its index in `managers`.
pub async fn wait_for_leader(managers: &[TestManager]) -> usize {
    let deadline = test_deadline();
    loop {
        let running: Vec<_> = managers
            .iter()
            .enumerate()
            .filter(|(_, it)| it.running.is_some())
            .collect();
        let leaders: Vec<_> = running
            .iter()
            .map(|(_, it)| it.handle().stale().leader)
            .collect();
        if let Some(Some(first)) = leaders.first()
            && leaders.iter().all(|it| *it == Some(*first))
            && let Some((index, _)) = running
                .iter()
                .find(|(_, it)| it.handle().identity().manager_id == *first)
        {
            return *index;
        }
        assert!(Instant::now() < deadline, "no leader: {leaders:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until a manager has applied an entry.
pub async fn wait_applied(handle: &GroupHandle, index: u64) {
    let mut applied = handle.applied();
    let reached = applied.wait_for(|it| *it >= index);
    tokio::time::timeout(TEST_TIMEOUT, reached)
        .await
        .unwrap_or_else(|_| panic!("entry {index} is applied: {:?}", handle.status()))
        .unwrap();
}

pub async fn stop_all(mut managers: Vec<TestManager>) {
    for manager in &mut managers {
        manager.crash().await;
    }
}

pub fn frequent_snapshots() -> SnapshotSettings {
    SnapshotSettings {
        threshold_bytes: 1,
        interval: Duration::from_secs(3600),
        keep_entries: 5,
        keep_bytes: u64::MAX,
        poll_interval: Duration::from_millis(100),
    }
}
