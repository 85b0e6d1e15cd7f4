//! What the rest of the node may ask of a gateway, whichever one it is.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use krakend_bundle::TestSpec;
use krakend_gateway::{EjectedHost, StatisticsSnapshot};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::mpsc;

use super::ConfigOverrides;
use super::krakend::ComparisonResult;

/// Which gateway serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ActiveEngine {
    /// A real KrakenD process behind the node's front door.
    Krakend {
        /// As `krakend version` says it, for example `2.13.8`.
        version: String,
    },
    /// The engine inside this process.
    Embedded,
}

impl ActiveEngine {
    /// Without the version.
    pub fn engine(&self) -> EngineKind {
        match self {
            Self::Krakend { .. } => EngineKind::Krakend,
            Self::Embedded => EngineKind::Embedded,
        }
    }
}

/// The engines that a node can change between.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EngineKind {
    /// A real KrakenD.
    Krakend,
    /// The engine inside this process.
    Embedded,
}

impl EngineKind {
    /// As settings and managers call it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Krakend => "krakend",
            Self::Embedded => "embedded",
        }
    }

    /// The one of this [`name`](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        let mut all = [Self::Krakend, Self::Embedded].into_iter();
        all.find(|it| it.name() == name)
    }
}

impl fmt::Display for EngineKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Krakend => "KrakenD",
            Self::Embedded => "the embedded gateway",
        })
    }
}

/// The gateway does not take this configuration. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{text}")]
pub struct ConfigRefusedError {
    /// KrakenD's own words, or the embedded engine's findings, one a line.
    pub text: String,
}

/// A configuration that now serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedConfig {
    /// SHA-256 of the bytes the gateway runs from: the file written for
    /// KrakenD, the document itself for the embedded engine.
    pub rendered_digest: [u8; 32],
}

/// Why a configuration was not applied. In every case the one before it, if
/// there was one, goes on serving.
#[derive(Debug, Error)]
pub enum ApplyError {
    /// The gateway's own check says no; another attempt gives the same answer.
    #[error("the gateway refuses the configuration: {0}")]
    Refused(#[from] ConfigRefusedError),
    /// The new gateway process ended or never answered its health check.
    #[error("the new gateway {reason}; its last lines:\n{}", last_lines.join("\n"))]
    NotHealthy {
        /// What it did instead, as the rest of the sentence "the new gateway ...".
        reason: String,
        /// What it wrote last, oldest first, unchanged.
        last_lines: Vec<String>,
    },
    /// The node itself could not do its part; trying again may help.
    #[error("{operation}: {source}")]
    Io {
        /// What was attempted, with the path or program.
        operation: String,
        /// The operating system's answer.
        source: std::io::Error,
    },
    /// There is nothing to start the gateway with.
    #[error("the gateway has no configuration yet, so there is nothing to restart")]
    NoConfiguration,
    /// The runtime is shutting down and takes no new configuration.
    #[error("the gateway is shutting down and takes no new configuration")]
    Stopping,
}

impl ApplyError {
    pub(crate) fn io(operation: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let operation = operation.into();
        move |source| Self::Io { operation, source }
    }
}

/// One gateway that serves a configuration on the node's public port.
///
/// Until a configuration is applied the port answers 503.
#[async_trait]
pub trait GatewayRuntime: Send + Sync {
    /// Which gateway this is.
    fn kind(&self) -> ActiveEngine;

    /// The root keys that this gateway overrides in every document.
    fn overrides(&self) -> &ConfigOverrides;

    /// The public address, with the port the system chose when 0 was asked for.
    fn local_addr(&self) -> SocketAddr;

    /// Asks the gateway's own check about `document`; changes nothing that serves.
    ///
    /// # Errors
    /// [`ApplyError::Refused`] with the gateway's words, or `Io` when the check could not be run.
    async fn check(&self, document: &[u8]) -> Result<(), ApplyError>;

    /// Checks the files that `document` names, where `engine` would start without them and serve wrongly.
    ///
    /// # Errors
    /// Names the files that are missing or broken.
    fn check_files(&self, engine: EngineKind, document: &[u8]) -> Result<(), ConfigRefusedError>;

    /// Tries all that could keep `engine` from serving `document` well: its check, a start that serves nobody, plugins,
    /// certificates, files and ports. Changes nothing that serves.
    ///
    /// # Errors
    /// [`ApplyError::Refused`] or `NotHealthy` when it would not serve; any other may pass.
    async fn dry_run(&self, engine: EngineKind, document: &[u8]) -> Result<(), ApplyError>;

    /// Sends the requests of `specs` to a gateway for `document` that serves nobody else.
    ///
    /// # Errors
    /// [`ApplyError::Refused`] with the answers that are not as expected.
    async fn run_specs(
        &self,
        engine: EngineKind,
        document: &[u8],
        specs: &[(String, TestSpec)],
    ) -> Result<(), ApplyError>;

    /// The backend hosts that the embedded gateway has ejected.
    fn ejected_hosts(&self) -> Vec<EjectedHost>;

    /// The `krakend` program, while that is the engine.
    fn krakend_binary(&self) -> Option<PathBuf>;

    /// Serves `document` from now on. Requests that run when it is called end
    /// under the configuration they began with; none is lost.
    ///
    /// # Errors
    /// See [`ApplyError`]: the configuration before stays.
    async fn apply(&self, document: &[u8]) -> Result<AppliedConfig, ApplyError>;

    /// Whether this node has `engine`, and its settings allow it.
    ///
    /// # Errors
    /// What to do about it.
    async fn check_engine(&self, engine: EngineKind) -> Result<(), ConfigRefusedError>;

    /// As [`Runtime::apply`], with `engine` from now on. The public port and its connections stay, and so do statistics,
    /// restarts and draining.
    ///
    /// # Errors
    /// See [`ApplyError`]: the engine before serves on.
    async fn change_engine(
        &self,
        engine: EngineKind,
        document: &[u8],
    ) -> Result<AppliedConfig, ApplyError>;

    /// Starts the gateway anew from the configuration that it serves: a second process takes over while the first one
    /// ends its requests. The embedded engine builds its routes and connections anew.
    ///
    /// # Errors
    /// See [`ApplyError`]: the gateway before serves on.
    async fn restart(&self) -> Result<AppliedConfig, ApplyError>;

    /// Reads the certificates anew that the configuration names.
    ///
    /// # Errors
    /// [`ApplyError::Refused`] with the file's name: those before are shown on.
    async fn reload_certificates(&self) -> Result<(), ApplyError>;

    /// Answers the health path with 503, and ends connections with their next answer, for as long as it is set. Whatever
    /// comes all the same is served.
    fn set_draining(&self, draining: bool);

    /// Whether traffic is being sent elsewhere.
    fn is_draining(&self) -> bool;

    /// The file from which the gateway that serves was started, and its digest as it was written; `None` where there is
    /// none.
    fn rendered_file(&self) -> Option<(PathBuf, [u8; 32])>;

    /// The configuration that the gateway's file stands for, which somebody may have changed; `source` is what it was made from.
    ///
    /// # Errors
    /// Why it stands for none, in words.
    fn recover_source(&self, edited: Vec<u8>, source: Option<&[u8]>) -> Result<Vec<u8>, String>;

    /// The digest of what serves now, `None` without a configuration. It
    /// changes when a gateway that died was started again on other ports.
    fn rendered_digest(&self) -> Option<[u8; 32]>;

    /// Whether requests are served by a gateway right now.
    fn is_ready(&self) -> bool;

    /// Everything counted since the last call, and starts a new interval.
    /// Reads the gateway's own counters first.
    async fn take_statistics(&self) -> StatisticsSnapshot;

    /// Asks the embedded engine, too, whatever a share (of a hundred) of the clients asks; tells of each request until the receiver is
    /// dropped, or another configuration serves. `document` is what serves.
    ///
    /// # Errors
    /// Why there is nothing to compare, in words.
    async fn compare(
        &self,
        document: &[u8],
        percent: u8,
    ) -> Result<mpsc::Receiver<ComparisonResult>, String>;

    /// The process that serves; `None` while there is none, and where it is this one.
    fn process_id(&self) -> Option<u32>;

    /// How often a gateway that died was started again; grows only.
    fn restarts(&self) -> u32;

    /// Stops accepting, answers what is open (with `Connection: close`), then
    /// stops the gateway; all within `grace` plus the gateway's stop limit.
    /// The last counters are read before: one more `take_statistics` has them.
    async fn shutdown(&self, grace: Duration);
}
