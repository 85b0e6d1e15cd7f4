//! How a runtime is started.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use krakend_gateway::{ConnectionLimits, TrustedNetwork};
use thiserror::Error;

use super::{ConfigOverrides, EngineKind};

/// Which gateway to run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EngineSelection {
    /// A real KrakenD where there is one, else the embedded engine. Only this one may change its engine.
    Auto,
    /// The real KrakenD at this path; its absence is an error.
    Krakend(PathBuf),
    /// The engine inside this process.
    Embedded,
}

/// What of the public address each configuration may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RebindPolicy {
    /// Nothing: somebody has set it.
    Fixed,
    /// `listen_ip`, while the port is set.
    IpOnly,
    /// `listen_ip` and `port`.
    IpAndPort,
}

impl RebindPolicy {
    /// Where a gateway at `now` goes for a configuration that names `configured`.
    pub(super) fn address(self, current: SocketAddr, configured: SocketAddr) -> SocketAddr {
        match self {
            Self::Fixed => current,
            Self::IpOnly => SocketAddr::new(configured.ip(), current.port()),
            Self::IpAndPort => configured,
        }
    }
}

/// Everything a runtime needs to start.
#[derive(Debug, Clone)]
pub struct RuntimeOptions {
    /// Which gateway to run.
    pub kind: EngineSelection,
    /// The engine that `Auto` starts with, where it can.
    pub preferred_engine: Option<EngineKind>,
    /// Where `Auto` looks before the `PATH`.
    pub krakend_path: Option<PathBuf>,
    /// The public address; port 0 lets the system choose.
    pub listen: SocketAddr,
    /// What of `listen` the configurations to come may change.
    pub rebind: RebindPolicy,
    /// Root keys that differ from what the configurations say.
    pub overrides: ConfigOverrides,
    /// A directory of this runtime's own: rendered files and process records.
    pub work_dir: PathBuf,
    /// Where the embedded engine keeps which tokens are revoked; `None` for as long as it runs.
    pub revocations: Option<PathBuf>,
    /// How long a KrakenD may take from SIGTERM to its end before SIGKILL.
    pub krakend_stop_timeout: Duration,
    /// How long a new KrakenD may take to answer its health check.
    pub krakend_health_timeout: Duration,
    /// How long requests under the old configuration may run at least after a switch.
    pub drain_timeout: Duration,
    /// Of the public port.
    pub connection_limits: ConnectionLimits,
    /// The balancers that speak the PROXY protocol on the public port.
    pub proxy_protocol_from: Vec<TrustedNetwork>,
    /// Whether connections wait in the kernel's queue for the first configuration, instead of getting 503.
    pub queues_until_configured: bool,
}

impl RuntimeOptions {
    /// The usual limits: 30 s to drain, 10 s to stop, 15 s to become healthy,
    /// 10,000 connections.
    #[must_use]
    pub fn new(kind: EngineSelection, listen: SocketAddr, work_dir: PathBuf) -> Self {
        Self {
            kind,
            preferred_engine: None,
            krakend_path: None,
            listen,
            rebind: RebindPolicy::Fixed,
            overrides: ConfigOverrides::default(),
            work_dir,
            revocations: None,
            krakend_stop_timeout: Duration::from_secs(10),
            krakend_health_timeout: Duration::from_secs(15),
            drain_timeout: Duration::from_secs(30),
            connection_limits: ConnectionLimits::DEFAULT,
            proxy_protocol_from: Vec::new(),
            queues_until_configured: false,
        }
    }
}

/// Why a runtime could not start. Nothing listens afterwards.
#[derive(Debug, Error)]
pub enum RuntimeStartError {
    /// The public port is taken or not allowed.
    #[error(
        "cannot listen on {listen} for the gateway: {source}; is another gateway running there?"
    )]
    Listen {
        /// The address asked for.
        listen: SocketAddr,
        /// The operating system's answer.
        source: std::io::Error,
    },
    /// The named KrakenD cannot be run.
    #[error("cannot run KrakenD at {}: {reason}; set its path, or choose the embedded gateway", path.display())]
    Krakend {
        /// The program asked for.
        path: PathBuf,
        /// What happened.
        reason: String,
    },
    /// The program named `krakend` is this one.
    #[error("{} is krakend-node under another name, not a real KrakenD; set `krakend_bin`, or choose the embedded gateway", path.display())]
    StandIn {
        /// The program asked for.
        path: PathBuf,
    },
    /// The working directory cannot be used.
    #[error("cannot use the gateway's directory {}: {source}", path.display())]
    WorkDir {
        /// The directory asked for.
        path: PathBuf,
        /// The operating system's answer.
        source: std::io::Error,
    },
}
