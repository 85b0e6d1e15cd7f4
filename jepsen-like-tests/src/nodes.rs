//! The nodes as processes; their `service.yml` names a seed and what a test must move.

use std::fmt::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::options::ScenarioOptions;
use crate::ports::loopback;
use crate::process::ChildProcess;
use crate::traffic::TrafficTarget;

/// Ports that one node listens on.
pub const PORTS_PER_NODE: usize = 3;
/// Seconds from sample to sample; ten unless a setting says otherwise, two so that the scenario need not wait.
pub const SAMPLE_PERIOD_S: u64 = 2;

/// One node, running or not.
#[derive(Debug)]
pub struct NodeProcess {
    pub target: TrafficTarget,
    pub dir: PathBuf,
    /// Its id in the group, bare; known after it joined.
    pub id: String,
    /// When it was killed with -9, UTC milliseconds.
    pub killed_at_ms: Option<u64>,
    pub process: Option<ChildProcess>,
    program: PathBuf,
}

impl NodeProcess {
    /// Lays out one node below `options.dir` and writes its settings, without starting it.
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
        let name = format!("node-{}", index + 1);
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

    /// Starts it, for the first time or again.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start(&mut self) -> Result<()> {
        let settings = self.settings_path();
        let arguments = [
            "--settings",
            settings
                .to_str()
                .context("the directory's name is no UTF-8")?,
        ];
        let mut process = ChildProcess::start(
            &self.target.name,
            &self.program,
            &arguments,
            &self.log_path(),
        )?;
        if let Some(previous) = self.process.take() {
            process.adopt_groups_of(previous);
        }
        self.process = Some(process);
        Ok(())
    }

    /// Its process.
    ///
    /// # Errors
    /// It was never started.
    pub fn process(&mut self) -> Result<&mut ChildProcess> {
        self.process
            .as_mut()
            .with_context(|| format!("{} was never started", self.target.name))
    }

    /// Its settings file.
    pub fn settings_path(&self) -> PathBuf {
        self.dir.join("service.yml")
    }

    /// Its log.
    pub fn log_path(&self) -> PathBuf {
        self.dir.join("log")
    }
}
