//! Controls a node process in a network namespace.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::process::ChildProcess;
use crate::robustness::host::{FakeWallClock, NetworkLab, ip_program};

const EXIT_TIMEOUT: Duration = Duration::from_secs(45);
const API_PORT: u16 = 7080;

/// The options that all nodes of a run share.
#[derive(Clone, Copy, Debug)]
pub struct NodeMachineOptions<'a> {
    pub dir: &'a Path,
    pub program: &'a Path,
    pub seeds: &'a [Ipv4Addr],
    pub token: &'a Path,
    /// The bug to enable in a binary built with `planted-bugs`.
    pub planted_bug: Option<&'a str>,
    /// Whether each node gets a wall clock that the test can shift.
    pub fake_clocks: bool,
    /// Whether several nodes share a host, so that each needs its own ports.
    pub shared_host: bool,
}

/// A node process on a lab host.
#[derive(Debug)]
pub struct NodeMachine {
    pub name: String,
    /// The address of the node's API, which listens on all interfaces in these tests.
    pub api: SocketAddr,
    /// How many times the node has been started.
    pub starts: Arc<AtomicU32>,
    /// How many times the node was stopped with SIGTERM.
    pub stops: usize,
    dir: PathBuf,
    namespace: String,
    program: PathBuf,
    planted_bug: Option<String>,
    /// Variables that override its settings file.
    overrides: Vec<(&'static str, String)>,
    clock: Option<FakeWallClock>,
    process: Option<ChildProcess>,
    paused: bool,
}

impl NodeMachine {
    /// Creates the directory and settings for node `number` on lab host `host`.
    pub fn new(
        lab: &NetworkLab,
        host: usize,
        number: usize,
        options: NodeMachineOptions<'_>,
    ) -> Result<Self> {
        let name = format!("node-{}", number + 1);
        let dir = options.dir.join(&name);
        std::fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
        let seeds = options.seeds.iter();
        let seeds: String = seeds.map(|it| format!("  - {it}:7000\n")).collect();
        let (api, ports) = if options.shared_host {
            let port = |base: usize| base + number;
            let ports = format!(
                "listen: 0.0.0.0:{}\ngossip_listen: 0.0.0.0:{}\n",
                port(20_000),
                port(21_000)
            );
            (u16::try_from(port(22_000))?, ports)
        } else {
            (API_PORT, String::new())
        };
        let text = format!(
            "seed:\n{seeds}name: {name}\ndata_dir: {}\njoin_token_file: {}\napi_listen: 0.0.0.0:{api}\n{ports}gateway: embedded\nretry_max_s: 3\nshutdown_delay_s: 0\nshutdown_grace_s: 5\n",
            dir.join("data").display(),
            options.token.display(),
        );
        let clock = options
            .fake_clocks
            .then(|| FakeWallClock::new(&dir))
            .transpose()?;
        let node = Self {
            name,
            api: SocketAddr::from((lab.address(host), api)),
            starts: Arc::default(),
            dir,
            namespace: lab.namespace(host),
            program: options.program.to_owned(),
            planted_bug: options.planted_bug.map(str::to_owned),
            overrides: Vec::new(),
            clock,
            stops: 0,
            process: None,
            paused: false,
        };
        let file = node.settings_path();
        std::fs::write(&file, text).with_context(|| format!("write {}", file.display()))?;
        Ok(node)
    }

    /// Sets the node's fake wall clock, if it has one, to `ahead_s` seconds ahead of real time.
    pub fn set_clock(&self, ahead_s: i64) -> Result<()> {
        match &self.clock {
            Some(clock) => clock.set_offset(ahead_s),
            None => Ok(()),
        }
    }

    /// Makes a balancer the node's only seed, and turns its gossip off.
    pub fn move_behind(&mut self, balancer: SocketAddr) {
        self.overrides = vec![
            ("KRAKEND_NODE_SEED", balancer.to_string()),
            ("KRAKEND_NODE_GOSSIP", "false".into()),
        ];
    }

    fn settings_path(&self) -> PathBuf {
        self.dir.join("service.yml")
    }

    /// Starts the node, unless it is already running.
    pub fn start(&mut self) -> Result<()> {
        if self.is_running() {
            return Ok(());
        }
        let ip = ip_program().context("there is no `ip` program")?;
        let (program, settings) = (self.program.display().to_string(), self.settings_path());
        let settings = settings.display().to_string();
        let arguments = [
            "netns",
            "exec",
            &self.namespace,
            &program,
            "--settings",
            &settings,
        ];
        let log = self.dir.join("log");
        let clock = self.clock.as_ref().map(FakeWallClock::environment);
        let clock = clock.unwrap_or_default();
        let clock = clock
            .iter()
            .chain(&self.overrides)
            .map(|(name, value)| (*name, value.as_str()));
        let bug = self.planted_bug.as_deref();
        let bug = bug.map(|bug| ("KRAKEND_PLANTED_BUG", bug));
        let environment: Vec<_> = bug.into_iter().chain(clock).collect();
        self.starts.fetch_add(1, Ordering::SeqCst);
        let process =
            ChildProcess::start_with_env(&self.name, &ip, &arguments, &environment, &log)?;
        self.process = Some(process);
        self.paused = false;
        Ok(())
    }

    /// Whether the process is alive, even if paused.
    pub fn is_running(&mut self) -> bool {
        let process = self.process.as_mut();
        process.is_some_and(|process| process.exit_status().is_none())
    }

    /// Kills the node with SIGKILL, if it is running.
    pub async fn kill(&mut self) -> Result<()> {
        self.paused = false;
        match self.process.take() {
            Some(mut process) => match process.exit_status() {
                None => process.kill().await,
                Some(_) => Ok(()),
            },
            None => Ok(()),
        }
    }

    /// Stops the node with SIGTERM, as an operator would.
    pub fn terminate(&mut self) -> Result<()> {
        if !self.is_running() {
            return Ok(());
        }
        self.set_paused(false)?;
        match self.process.as_mut() {
            Some(process) => {
                self.stops += 1;
                process.terminate()
            }
            None => Ok(()),
        }
    }

    /// Waits for the process to exit.
    pub async fn wait_for_exit(&mut self) -> Result<()> {
        match self.process.take() {
            Some(mut process) => process.wait(EXIT_TIMEOUT).await.map(drop),
            None => Ok(()),
        }
    }

    /// Pauses the node with SIGSTOP, or resumes it with SIGCONT.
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
}
