//! The options and errors of starting a gateway runtime.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use krakend_forwarded::IpNet;
use krakend_gateway::ConnectionLimits;
use thiserror::Error;

use super::{ConfigOverrides, EngineKind};

/// Selects the gateway engine that a runtime runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EngineSelection {
    /// A real KrakenD if one is installed, and otherwise the embedded engine. Only this selection allows engine changes at run
    /// time.
    Auto,
    /// The real KrakenD at this path; its absence is an error.
    Krakend(PathBuf),
    /// The engine inside this process.
    Embedded,
}

/// Which parts of the public address a new configuration may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RebindPolicy {
    /// The address never changes, because the operator has set it explicitly.
    Fixed,
    /// The IP address follows the configuration's `listen_ip`, and the port is fixed.
    IpOnly,
    /// The address follows the configuration's `listen_ip` and `port`.
    IpAndPort,
}

impl RebindPolicy {
    /// Returns the address to listen on, given the `current` one and the newly `configured` one.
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
    /// The gateway engine to run.
    pub kind: EngineSelection,
    /// The engine that `Auto` starts with, if it is available.
    pub preferred_engine: Option<EngineKind>,
    /// The KrakenD binary that `Auto` tries before searching the `PATH`.
    pub krakend_path: Option<PathBuf>,
    /// The public address; port 0 lets the system choose.
    pub listen: SocketAddr,
    /// Which parts of `listen` later configurations may change.
    pub rebind: RebindPolicy,
    /// The root keys that are overridden in every configuration.
    pub overrides: ConfigOverrides,
    /// This runtime's private directory for rendered files and process records.
    pub work_dir: PathBuf,
    /// The file in which the embedded engine persists revoked tokens. With `None` they are kept only in memory.
    pub revocations: Option<PathBuf>,
    /// How long KrakenD may take to exit after SIGTERM before it gets SIGKILL.
    pub krakend_stop_timeout: Duration,
    /// How long a new KrakenD may take to pass its health check.
    pub krakend_health_timeout: Duration,
    /// The minimum time that requests under the old configuration get to finish after a switch.
    pub drain_timeout: Duration,
    /// The connection limits of the public port.
    pub connection_limits: ConnectionLimits,
    /// The balancers that speak the PROXY protocol on the public port.
    pub proxy_protocol_from: Vec<IpNet>,
    /// Whether connections wait in the kernel's queue for the first configuration, instead of getting 503.
    pub queues_until_configured: bool,
}

impl RuntimeOptions {
    /// Creates options with the default limits: 30 s to drain, 10 s to stop, 15 s to become healthy, 10,000 connections.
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
    /// The public port is in use, or binding it is not permitted.
    #[error(
        "cannot listen on {listen} for the gateway: {source}; is another gateway running there?"
    )]
    Listen {
        /// The requested listen address.
        listen: SocketAddr,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The selected KrakenD binary cannot be run.
    #[error("cannot run KrakenD at {}: {reason}; set its path, or choose the embedded gateway", path.display())]
    Krakend {
        /// The path of the selected binary.
        path: PathBuf,
        /// The reason why running the binary failed.
        reason: String,
    },
    /// The binary named `krakend` is `krakend-node` itself under another name.
    #[error("{} is krakend-node under another name, not a real KrakenD; set `krakend_bin`, or choose the embedded gateway", path.display())]
    CompatShim {
        /// The path of the selected binary.
        path: PathBuf,
    },
    /// The working directory cannot be used.
    #[error("cannot use the gateway's directory {}: {source}", path.display())]
    WorkDir {
        /// The path of the working directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
}
