//! Controls a manager process in a network namespace, with its settings, disk and clock.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rand::rngs::StdRng;

use super::cleanup::owner_tag;
use super::ip::program as ip_program;
use super::lab::NetworkLab;
use super::wall_clock::FakeWallClock;
use crate::managers::write_private;
use crate::process::ChildProcess;
use crate::robustness::disk::SimulatedDisk;

/// The port of the dashboard and the API.
pub const HTTP_PORT: u16 = 9897;
const NODE_PORT: u16 = 7000;
const MANAGER_PORT: u16 = 7001;
/// Learners are promoted quickly, so that a run covers many membership changes.
const PROMOTE_AFTER_S: u64 = 2;
/// With these settings, a manager that misses one second of log entries needs a snapshot.
const FREQUENT_SNAPSHOT_SETTINGS: &str =
    "raft_snapshot_threshold_bytes: 4096\nraft_snapshot_interval: 2s\nraft_trailing_logs: 8\n";
/// A killed process that is blocked on disk I/O exits only after the disk has replied.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);

/// One manager on a host of its own.
#[derive(Debug)]
pub struct ManagerMachine {
    pub name: String,
    pub dir: PathBuf,
    pub http: SocketAddr,
    namespace: String,
    address: Ipv4Addr,
    program: PathBuf,
    /// The bug to enable in a binary built with `planted-bugs`.
    planted_bug: Option<String>,
    /// Declared before `disk`, so that on drop the process is killed before the disk is unmounted.
    process: Option<ChildProcess>,
    paused: bool,
    /// Whether the process has already been sent SIGKILL.
    killed: bool,
    /// The manager's fake wall clock, in runs with clock faults.
    pub clock: Option<FakeWallClock>,
    /// Overrides the default lease duration.
    pub lease_ms: Option<u64>,
    /// Whether the manager snapshots frequently and retains almost no log.
    pub frequent_snapshots: bool,
    /// Whether a manager should run on this host. False for a spare host.
    pub deployed: bool,
    /// Whether the manager is joining or leaving. If it exits meanwhile, the membership code handles that instead of the
    /// supervisor.
    pub is_changing_membership: bool,
    /// Whether one of the manager's files is currently corrupted, in which case it may refuse to start.
    pub is_corrupted: bool,
    /// Whether the supervisor has restarted the manager since the corruption.
    pub restarted_after_corruption: bool,
    log_offset: u64,
    /// A simulated disk that can lose power. If `None`, the data is in an ordinary directory.
    disk: Option<SimulatedDisk>,
    /// The start count. It is shared with the clients, because responses must not be compared across restarts.
    starts: Arc<AtomicU32>,
}

/// How a manager becomes a member of its group.
#[derive(Clone, Debug)]
pub enum BootstrapMode {
    /// Forms a new group with these peers.
    Form { peers: Vec<String>, secret: PathBuf },
    /// Rejoins through the existing members with an empty data directory.
    Rejoin { peers: Vec<String>, secret: PathBuf },
    /// Joins as a new member, exchanging a join token for the group secret.
    Join {
        managers: Vec<String>,
        token: String,
    },
}

/// An exit of a manager process that the test did not cause.
#[derive(Clone, Debug, serde::Serialize)]
pub struct UnexpectedExit {
    pub machine: String,
    pub how: String,
    pub at_ns: u64,
}

impl ManagerMachine {
    /// Creates the directory under `dir` for the manager on lab host `host`.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn new(
        lab: &NetworkLab,
        host: usize,
        dir: &Path,
        program: &Path,
        planted_bug: Option<&str>,
    ) -> Result<Self> {
        let name = format!("manager-{}", host + 1);
        let dir = dir.join(&name);
        std::fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
        let address = lab.address(host);
        Ok(Self {
            name,
            dir,
            http: SocketAddr::from((address, HTTP_PORT)),
            namespace: lab.namespace(host),
            address,
            program: program.to_owned(),
            planted_bug: planted_bug.map(str::to_owned),
            process: None,
            paused: false,
            killed: false,
            clock: None,
            lease_ms: None,
            frequent_snapshots: false,
            deployed: true,
            is_changing_membership: false,
            is_corrupted: false,
            restarted_after_corruption: false,
            log_offset: 0,
            disk: None,
            starts: Arc::default(),
        })
    }

    /// The address that other managers connect to.
    pub fn manager_address(&self) -> SocketAddr {
        SocketAddr::from((self.address, MANAGER_PORT))
    }

    /// Writes the manager's settings file.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn configure(&self, mode: &BootstrapMode) -> Result<()> {
        let list = |key: &str, items: &[String]| {
            let items: String = items.iter().map(|item| format!("  - {item}\n")).collect();
            format!("{key}:\n{items}")
        };
        let mode = match mode {
            BootstrapMode::Form { peers, secret } => format!(
                "{}bootstrap_expect: {}\nsecret_file: {}\n",
                list("peers", peers),
                peers.len(),
                secret.display()
            ),
            BootstrapMode::Rejoin { peers, secret } => {
                format!(
                    "{}secret_file: {}\n",
                    list("peers", peers),
                    secret.display()
                )
            }
            BootstrapMode::Join { managers, token } => {
                let file = self.dir.join("join-token");
                let _ = std::fs::remove_file(&file);
                write_private(&file, token)?;
                format!(
                    "{}join_token_file: {}\n",
                    list("join", managers),
                    file.display()
                )
            }
        };
        let lease = self.lease_ms.map(|ms| format!("lease_s: {}\n", ms / 1000));
        let lease = lease.unwrap_or_default();
        let snapshots = if self.frequent_snapshots {
            FREQUENT_SNAPSHOT_SETTINGS
        } else {
            ""
        };
        let text = format!(
            "name: {}\ndata_dir: {}\nhttps: off\nlisten_http: 0.0.0.0:{HTTP_PORT}\nlisten_nodes: 0.0.0.0:{NODE_PORT}\nlisten_managers: 0.0.0.0:{MANAGER_PORT}\nadvertise: {}\npromote_after_s: {PROMOTE_AFTER_S}\ngrace_s: {}\n{lease}{snapshots}{mode}",
            self.name,
            self.data_dir().display(),
            self.address,
            crate::robustness::fleet::GRACE_S,
        );
        let file = self.settings_path();
        std::fs::write(&file, text).with_context(|| format!("write {}", file.display()))
    }

    /// Mounts a simulated disk that can lose power as the data directory.
    ///
    /// # Errors
    /// This machine does not allow FUSE mounts.
    pub fn mount_disk(&mut self) -> Result<()> {
        self.disk = Some(SimulatedDisk::mount(&self.data_dir(), &owner_tag())?);
        Ok(())
    }

    /// Whether the manager has a simulated disk, which power loss needs.
    pub fn has_disk(&self) -> bool {
        self.disk.is_some()
    }

    /// Begins a power loss: stops all writes from becoming durable, and sends SIGKILL without waiting for the exit.
    ///
    /// # Errors
    /// The signal cannot be sent.
    pub fn cut_power(&mut self) -> Result<()> {
        if let Some(disk) = &self.disk {
            disk.cut_power();
        }
        self.begin_kill()
    }

    /// Holds back the fsyncs of the manager's log until it is killed or loses power.
    pub fn stall_log(&self) {
        if let Some(disk) = &self.disk {
            disk.stall_log();
        }
    }

    /// Sends SIGKILL without waiting for the exit, and then lets a stalled fsync end.
    ///
    /// # Errors
    /// The signal cannot be sent.
    pub fn begin_kill(&mut self) -> Result<()> {
        if self.is_running()
            && let Some(process) = &self.process
        {
            kill(Pid::from_raw(process.pid()), Signal::SIGKILL)
                .with_context(|| format!("kill -9 {}", self.name))?;
            self.killed = true;
        }
        if let Some(disk) = &self.disk {
            disk.end_stall();
        }
        Ok(())
    }

    /// Kills the manager and discards the data that it had not fsynced.
    ///
    /// # Errors
    /// The process cannot be killed.
    pub async fn lose_power(&mut self, rng: &mut StdRng) -> Result<()> {
        self.kill().await?;
        if let Some(disk) = &self.disk {
            disk.discard_unsynced(rng);
        }
        Ok(())
    }

    /// Empties the data directory durably, so that a power loss cannot restore any files. The manager must not be running.
    ///
    /// # Errors
    /// An I/O operation fails.
    pub fn wipe(&self) -> Result<()> {
        let dir = self.data_dir();
        let wipe = || -> std::io::Result<()> {
            for entry in std::fs::read_dir(&dir)? {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    std::fs::remove_dir_all(entry.path())?;
                } else {
                    std::fs::remove_file(entry.path())?;
                }
            }
            // Keep the directory itself, because it may be a mount point.
            std::fs::File::open(&dir)?.sync_all()
        };
        wipe().with_context(|| format!("empty {}", dir.display()))
    }

    /// Whether the manager has exchanged its join token for the group secret.
    pub fn has_enrolled(&self) -> bool {
        self.data_dir().join("group-secret").exists()
    }

    /// Starts the manager, unless it is already running or is not deployed.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start(&mut self) -> Result<()> {
        if !self.deployed || self.is_running() {
            return Ok(());
        }
        let ip = ip_program().context("there is no `ip` program")?;
        let (program, settings) = (self.program.display().to_string(), self.settings_path());
        let settings = settings.display().to_string();
        // `ip netns exec` replaces itself with the manager, so the process id is the manager's.
        let arguments = [
            "netns",
            "exec",
            &self.namespace,
            &program,
            "--settings",
            &settings,
        ];
        let clock = self.clock.as_ref().map(FakeWallClock::environment);
        let clock = clock.unwrap_or_default();
        let clock = clock.iter().map(|(name, value)| (*name, value.as_str()));
        let bug = self.planted_bug.as_deref();
        let bug = bug.map(|bug| ("KRAKEND_PLANTED_BUG", bug));
        let environment: Vec<_> = bug.into_iter().chain(clock).collect();
        self.starts.fetch_add(1, Ordering::SeqCst);
        let process = ChildProcess::start_with_env(
            &self.name,
            &ip,
            &arguments,
            &environment,
            &self.log_path(),
        )?;
        self.process = Some(process);
        self.paused = false;
        Ok(())
    }

    /// Kills the manager with SIGKILL, even if paused. Does nothing if it is not running.
    ///
    /// # Errors
    /// The process cannot be killed.
    pub async fn kill(&mut self) -> Result<()> {
        self.paused = false;
        let Some(mut process) = self.process.take() else {
            return Ok(());
        };
        if std::mem::take(&mut self.killed) {
            return process.wait(KILL_TIMEOUT).await.map(drop);
        }
        if process.exit_status().is_some() {
            // The process exited on its own. Keep it, so that `take_exit_status` reports the exit.
            self.process = Some(process);
            return Ok(());
        }
        process.kill().await
    }

    /// Pauses the manager with SIGSTOP, or resumes it with SIGCONT.
    ///
    /// # Errors
    /// The signal cannot be sent.
    pub fn set_paused(&mut self, paused: bool) -> Result<()> {
        if !self.is_running() || self.paused == paused {
            return Ok(());
        }
        let Some(process) = &self.process else {
            return Ok(());
        };
        let signal = if paused {
            Signal::SIGSTOP
        } else {
            Signal::SIGCONT
        };
        kill(Pid::from_raw(process.pid()), signal)
            .with_context(|| format!("{signal} to {}", self.name))?;
        self.paused = paused;
        Ok(())
    }

    /// Whether the process is alive, even if paused.
    pub fn is_running(&mut self) -> bool {
        self.process
            .as_mut()
            .is_some_and(|process| process.exit_status().is_none())
    }

    /// Whether the process is paused by SIGSTOP.
    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// Returns the exit status if the process exited on its own. Each exit is reported only once.
    pub fn take_exit_status(&mut self) -> Option<String> {
        let status = self.process.as_mut()?.exit_status()?;
        self.process = None;
        Some(status.to_string())
    }

    /// Marks the current end of the log for [`Self::log_since_mark`].
    pub fn mark_log(&mut self) {
        self.log_offset = std::fs::metadata(self.log_path()).map_or(0, |metadata| metadata.len());
    }

    /// Returns the log output written since [`Self::mark_log`].
    pub fn log_since_mark(&self) -> String {
        let log = std::fs::read(self.log_path()).unwrap_or_default();
        let from = usize::try_from(self.log_offset).unwrap_or(usize::MAX);
        String::from_utf8_lossy(log.get(from..).unwrap_or_default()).into_owned()
    }

    /// Returns true only for the first exit after a corruption, which allows a single restart.
    pub fn claim_restart_after_corruption(&mut self) -> bool {
        let has_exited = self.process.is_some() && !self.is_running();
        has_exited && !std::mem::replace(&mut self.restarted_after_corruption, true)
    }

    /// Returns the shared counter of the manager's starts.
    pub fn starts(&self) -> Arc<AtomicU32> {
        self.starts.clone()
    }

    /// The path of the manager's data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The path of the manager's log file.
    pub fn log_path(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// The file to which the manager writes the admin token.
    pub fn admin_token_path(&self) -> PathBuf {
        self.data_dir().join("admin-token")
    }

    fn settings_path(&self) -> PathBuf {
        self.dir.join("cluster-manager.yml")
    }
}
