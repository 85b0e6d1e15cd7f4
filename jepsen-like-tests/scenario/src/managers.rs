//! The managers as processes, each with its own data directory, settings file and ports.

use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rand::Rng;

use crate::ports::loopback;
use crate::process::ChildProcess;

/// The number of ports that a manager listens on.
pub const PORTS_PER_MANAGER: usize = 3;

/// A manager under test, whether or not it is running.
#[derive(Debug)]
pub struct ManagerProcess {
    pub name: String,
    pub dir: PathBuf,
    pub http: SocketAddr,
    /// The address of the node service and of gossip.
    pub node_address: SocketAddr,
    /// The address that other managers connect to.
    pub peer_address: SocketAddr,
    pub process: Option<ChildProcess>,
    program: PathBuf,
}

impl ManagerProcess {
    /// Creates the manager's directory under `dir`, without starting the manager.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn new(
        number: usize,
        dir: &Path,
        program: &Path,
        ports: [u16; PORTS_PER_MANAGER],
    ) -> Result<Self> {
        let name = format!("manager-{number}");
        let dir = dir.join(&name);
        std::fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
        let [http, node_address, peer_address] = ports.map(loopback);
        Ok(Self {
            name,
            dir,
            http,
            node_address,
            peer_address,
            process: None,
            program: program.to_owned(),
        })
    }

    /// Writes the manager's settings file.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn configure(&self, peers: &[SocketAddr], secret: &Path, grace_s: u64) -> Result<()> {
        let peers: String = peers.iter().map(|peer| format!("  - {peer}\n")).collect();
        let count = peers.lines().count();
        let text = format!(
            "name: {}\ndata_dir: {}\nlisten_http: {}\nlisten_nodes: {}\nlisten_managers: {}\nadvertise: 127.0.0.1\npeers:\n{peers}bootstrap_expect: {count}\nsecret_file: {}\ngrace_s: {grace_s}\n",
            self.name,
            self.data_dir().display(),
            self.http,
            self.node_address,
            self.peer_address,
            secret.display(),
        );
        let file = self.settings_path();
        std::fs::write(&file, text).with_context(|| format!("write {}", file.display()))
    }

    /// Starts or restarts the manager.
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
        self.process = Some(ChildProcess::start(
            &self.name,
            &self.program,
            &arguments,
            &self.log_path(),
        )?);
        Ok(())
    }

    /// Kills the manager with SIGKILL.
    ///
    /// # Errors
    /// The manager was not running.
    pub async fn kill(&mut self) -> Result<()> {
        self.process
            .as_mut()
            .with_context(|| format!("{} was never started", self.name))?
            .kill()
            .await
    }

    /// The path of the manager's settings file.
    pub fn settings_path(&self) -> PathBuf {
        self.dir.join("cluster-manager.yml")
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
}

/// Writes a new group secret to a file that only its owner can read.
///
/// # Errors
/// The file exists or cannot be written.
pub fn write_secret(file: &Path) -> Result<()> {
    let mut bytes = [0_u8; 32];
    rand::rng().fill_bytes(&mut bytes);
    let hex = hex::encode(bytes);
    write_private(file, &format!("{hex}\n"))
}

/// Writes a new file of mode 0600.
///
/// # Errors
/// The file exists or cannot be written.
pub fn write_private(file: &Path, text: &str) -> Result<()> {
    let open = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(file);
    let mut open = open.with_context(|| format!("make {}", file.display()))?;
    open.write_all(text.as_bytes())
        .with_context(|| format!("write {}", file.display()))
}
