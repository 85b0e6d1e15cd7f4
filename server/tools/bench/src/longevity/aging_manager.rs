//! A manager's Raft group, log, sled and backups in this process, under a clock that the benchmark advances.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::future::try_join_all;
use krakend_domain::{
    BudgetObservation, Command, FEATURE_LEVEL, FleetName, HOUR_MS, RecordKey, plan_budget,
};
use krakend_raft::{BackupDirectory, GroupConfig, GroupHandle, ManagerNode};
use krakend_storage::directory_bytes;

use super::workload::Workload;
use crate::commands::founding_commands;

const START_MS: u64 = 1_800_000_000_000 / HOUR_MS * HOUR_MS;
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(60);
const NAME: &str = "manager-1";
/// The defaults of the settings `keep_versions` and `backup_keep`.
const RETAINED_VERSIONS: u32 = 100;
pub const RETAINED_BACKUPS: usize = 24;

/// The only member of its group.
pub struct AgingManager {
    group: GroupHandle,
    clock_ms: Arc<AtomicU64>,
    backups: BackupDirectory,
}

impl AgingManager {
    pub async fn found(dir: &Path) -> Result<Self> {
        let backups = BackupDirectory {
            dir: dir.join("backups"),
            retain_count: RETAINED_BACKUPS,
            max_bytes: None,
            data_dir: dir.join("data"),
            reserve_bytes: None,
            recipients: None,
        };
        std::fs::create_dir_all(&backups.dir)?;
        let clock_ms = Arc::new(AtomicU64::new(START_MS));
        let group = open(backups.data_dir.clone(), clock_ms.clone()).await?;
        group.form(&[], 1).await?;
        let group_id = group.group_id().context("the group has not formed")?;
        let manager = Self {
            group,
            clock_ms,
            backups,
        };
        for command in founding_commands(group_id, FEATURE_LEVEL, 10) {
            manager.propose(command).await?;
        }
        manager
            .propose(Command::opt_out_of_default_policy(
                FleetName::default_fleet(),
            ))
            .await?;
        Ok(manager)
    }

    async fn propose(&self, command: Command) -> Result<()> {
        self.group
            .propose(command, Instant::now() + PROPOSE_TIMEOUT)
            .await?;
        Ok(())
    }

    /// Lives through a day, which ends with the leader's housekeeping, a snapshot and a backup.
    pub async fn live_a_day(&self, workload: &mut Workload) -> Result<()> {
        for _ in 0..24 {
            let now_ms = self.clock_ms.fetch_add(HOUR_MS, Ordering::SeqCst) + HOUR_MS;
            let changes = workload.next_hour(&self.group.stale().state, now_ms);
            for command in changes {
                self.propose(command).await?;
            }
            // These are independent of each other, so they can share an fsync.
            let routine = workload.samples().into_iter().chain([Command::Tick]);
            try_join_all(routine.map(|command| self.propose(command))).await?;
        }
        for command in self.housekeeping() {
            self.propose(command).await?;
        }
        self.group.snapshot().await?;
        let source = self.group.backup_source();
        let meta = source.meta().context("there is nothing to back up")?;
        self.backups.store(&source, &meta)?;
        Ok(())
    }

    fn housekeeping(&self) -> Vec<Command> {
        let state = self.group.stale().state;
        let observed = BudgetObservation {
            leader: NAME.into(),
            voters: self.group.voter_capacities(),
            configured_bytes: None,
            other_bytes: state.estimate_other_bytes(),
            leader_bytes: 0,
        };
        let mut commands = state.plan_pruning(RETAINED_VERSIONS);
        commands.extend(plan_budget(&state, &observed));
        commands
    }

    pub async fn restart(&mut self) -> Result<()> {
        self.group.shutdown().await;
        self.group = open(self.backups.data_dir.clone(), self.clock_ms.clone()).await?;
        Ok(())
    }

    pub async fn stop(self) {
        self.group.shutdown().await;
    }

    /// Returns the size of the keys and values of each kind of record.
    pub fn record_bytes(&self) -> Result<BTreeMap<&'static str, u64>> {
        let mut sizes = BTreeMap::new();
        for (key, value) in self.group.stale().state.records() {
            let kind = RecordKey::from_bytes(&key)?.kind_name();
            *sizes.entry(kind).or_default() += (key.len() + value.len()) as u64;
        }
        Ok(sizes)
    }

    pub fn directory_bytes(&self) -> DirectorySizes {
        let size_of = |name| directory_bytes(&self.backups.data_dir.join(name));
        DirectorySizes {
            log: size_of("log"),
            state: size_of("state"),
            snapshots: size_of("snapshots"),
            backups: directory_bytes(&self.backups.dir),
        }
    }
}

/// The sizes of a manager's directories, in bytes.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct DirectorySizes {
    pub log: u64,
    pub state: u64,
    pub snapshots: u64,
    pub backups: u64,
}

impl DirectorySizes {
    pub fn max(self, other: Self) -> Self {
        Self {
            log: self.log.max(other.log),
            state: self.state.max(other.state),
            snapshots: self.snapshots.max(other.snapshots),
            backups: self.backups.max(other.backups),
        }
    }
}

async fn open(data_dir: PathBuf, clock_ms: Arc<AtomicU64>) -> Result<GroupHandle> {
    let node = ManagerNode {
        name: NAME.into(),
        raft_address: "127.0.0.1:1".into(),
        node_address: String::new(),
        http_address: String::new(),
    };
    let mut config = GroupConfig::new(data_dir, node);
    // A day passes in less time than the default interval.
    config.snapshots.poll_interval = Duration::from_millis(100);
    let clock = move || clock_ms.load(Ordering::SeqCst);
    Ok(GroupHandle::open(config, None, clock).await?)
}
