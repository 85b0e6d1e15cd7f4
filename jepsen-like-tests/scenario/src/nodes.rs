//! Runs nodes as processes. Their `service.yml` has only a seed and the settings that a test must override.

use std::fmt::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::options::ScenarioOptions;
use crate::ports::loopback;
use crate::process::ChildProcess;
use crate::traffic::TrafficTarget;

/// The number of ports that a node listens on.
pub const PORTS_PER_NODE: usize = 3;
/// The statistics sampling period. Shorter than the default of ten seconds, to speed up the scenario.
pub const SAMPLE_PERIOD_S: u64 = 2;

/// A node under test, whether or not it is running.
#[derive(Debug)]
pub struct NodeProcess {
    pub target: TrafficTarget,
    pub dir: PathBuf,
    /// The node id, without a prefix. Empty until the node has joined.
    pub id: String,
    /// When the node was killed with SIGKILL, in Unix milliseconds.
    pub killed_at_ms: Option<u64>,
    pub process: Option<ChildProcess>,
    program: PathBuf,
}

impl NodeProcess {
    /// Creates the node's directory under `options.dir` and writes its settings, without starting the node.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn new(
        index: usize,
        options: &ScenarioOptions,
        seed: SocketAddr,
        join_token: &Path,
        ports: [u16; PORTS_PER_NODE],
    ) -> Result<Self> {
        Self::named(
            format!("node-{}", index + 1),
            index,
            options,
            seed,
            join_token,
            ports,
        )
    }

    pub(crate) fn named(
        name: String,
        index: usize,
        options: &ScenarioOptions,
        seed: SocketAddr,
        join_token: &Path,
        ports: [u16; PORTS_PER_NODE],
    ) -> Result<Self> {
        let dir = options.dir.join(&name);
        std::fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
        let [public, gossip, api] = ports.map(loopback);
        let mut text = format!(
            "seed: {seed}\n\n# What a test must move; a node of its own machine needs none of it.\n"
        );
        write!(
            text,
            "name: {name}\ndata_dir: {}\njoin_token_file: {}\nlisten: {public}\ngossip_listen: {gossip}\napi_listen: {api}\ngateway: {}\nsample_period_s: {SAMPLE_PERIOD_S}\n",
            dir.join("data").display(),
            join_token.display(),
            options.gateway.name(),
        )?;
        if let Some(krakend) = &options.krakend_bin {
            writeln!(text, "krakend_bin: {}", krakend.display())?;
        }
        let node = Self {
            target: TrafficTarget {
                index,
                name,
                address: public,
            },
            dir,
            id: String::new(),
            killed_at_ms: None,
            process: None,
            program: options.binary_path("krakend-node")?,
        };
        std::fs::write(node.settings_path(), text)
            .with_context(|| format!("write {}", node.settings_path().display()))?;
        Ok(node)
    }

    /// Starts or restarts the node.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start(&mut self) -> Result<()> {
        let settings = self.settings_path();
        let arguments = [
            "--settings",
            settings
                .to_str()
                .context("the directory's name is no UTF-8")?,
        ];
        let mut process = ChildProcess::start_with_env(
            &self.target.name,
            &self.program,
            &arguments,
            &[("KRAKEND_NODE_SHUTDOWN_DELAY_S", "0")],
            &self.log_path(),
        )?;
        if let Some(previous) = self.process.take() {
            process.adopt_groups_of(previous);
        }
        self.process = Some(process);
        Ok(())
    }

    /// Returns the node's process.
    ///
    /// # Errors
    /// The node was never started.
    pub fn process(&mut self) -> Result<&mut ChildProcess> {
        self.process
            .as_mut()
            .with_context(|| format!("{} was never started", self.target.name))
    }

    /// The path of the node's settings file.
    pub fn settings_path(&self) -> PathBuf {
        self.dir.join("service.yml")
    }

    /// The path of the node's log file.
    pub fn log_path(&self) -> PathBuf {
        self.dir.join("log")
    }
}
