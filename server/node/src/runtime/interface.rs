//! The engine-independent interface through which the rest of the node controls its gateway.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use krakend_bundle::{SpecRequest, TestSpec};
use krakend_gateway::samples::RequestSampler;
use krakend_gateway::{
    AccessStore, CertificateValidity, EjectedHost, SharedLimiter, StatisticsSnapshot,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::mpsc;

use super::ConfigOverrides;
use super::krakend::ComparisonResult;

/// The engine that is serving, with its version if it is a real KrakenD.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ActiveEngine {
    /// A real KrakenD process behind the node's front proxy.
    Krakend {
        /// The version that `krakend version` prints, for example `2.13.8`.
        version: String,
    },
    /// The engine inside this process.
    Embedded,
}

impl ActiveEngine {
    /// Returns the kind of engine, without its version.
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
    /// A real KrakenD, which runs as a child process.
    Krakend,
    /// The engine inside this process.
    Embedded,
}

impl EngineKind {
    /// Returns the engine's name in settings and in messages from managers.
    pub fn name(self) -> &'static str {
        match self {
            Self::Krakend => "krakend",
            Self::Embedded => "embedded",
        }
    }

    /// Returns the engine with this [`name`](Self::name).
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

/// The gateway refuses a configuration. The one being served is unaffected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{text}")]
pub struct ConfigRefusedError {
    /// KrakenD's error output, or the embedded engine's findings, one per line.
    pub text: String,
}

/// The result of successfully applying a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedConfig {
    /// SHA-256 of the bytes the gateway runs from: the file written for
    /// KrakenD, the document itself for the embedded engine.
    pub rendered_digest: [u8; 32],
}

/// The reason why a configuration was not applied. In every case the previous configuration, if any, keeps serving.
#[derive(Debug, Error)]
pub enum ApplyError {
    /// The gateway's check rejected the configuration. A retry would fail in the same way.
    #[error("the gateway refuses the configuration: {0}")]
    Refused(#[from] ConfigRefusedError),
    /// The new gateway process exited or never passed its health check.
    #[error("the new gateway {reason}; its last lines:\n{}", last_lines.join("\n"))]
    NotHealthy {
        /// The failure, phrased to complete the sentence "the new gateway ...".
        reason: String,
        /// The process's last output lines, verbatim and oldest first.
        last_lines: Vec<String>,
    },
    /// An I/O operation of the node failed. A retry may succeed.
    #[error("{operation}: {source}")]
    Io {
        /// The operation that failed, including the path of the file or binary.
        operation: String,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A restart was requested before any configuration was applied.
    #[error("the gateway has no configuration yet, so there is nothing to restart")]
    NoConfiguration,
    /// The runtime is shutting down and accepts no new configuration.
    #[error("the gateway is shutting down and takes no new configuration")]
    Stopping,
}

impl ApplyError {
    pub(crate) fn io(operation: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let operation = operation.into();
        move |source| Self::Io { operation, source }
    }
}

/// A gateway that serves a configuration on the node's public port.
///
/// Until a configuration is applied, the port responds with 503.
#[async_trait]
pub trait GatewayRuntime: Send + Sync {
    /// Returns the engine that is serving.
    fn kind(&self) -> ActiveEngine;

    /// The root keys that this gateway overrides in every document.
    fn overrides(&self) -> &ConfigOverrides;

    /// Returns the public address, with the port that the system chose if port 0 was requested.
    fn local_addr(&self) -> SocketAddr;

    /// Runs the gateway's own check on `document`, without affecting traffic.
    ///
    /// # Errors
    /// [`ApplyError::Refused`] with the gateway's message, or `Io` if the check could not be run.
    async fn check(&self, document: &[u8]) -> Result<(), ApplyError>;

    /// Checks the files that `document` references, if `engine` would start without them and then misbehave.
    ///
    /// # Errors
    /// The error lists the files that are missing or broken.
    fn check_files(&self, engine: EngineKind, document: &[u8]) -> Result<(), ConfigRefusedError>;

    /// Checks every file on this machine that `document` references, including the port's certificates. Starts no gateway.
    ///
    /// # Errors
    /// The error names the files that are missing or broken.
    fn check_local_inputs(&self, document: &[u8]) -> Result<(), ApplyError>;

    /// Tests whether `engine` could serve `document`, without affecting traffic. This covers the engine's check, a trial start,
    /// plugins, certificates, files and ports.
    ///
    /// # Errors
    /// [`ApplyError::Refused`] or `NotHealthy` if the document cannot be served. Any other error may be transient.
    async fn dry_run(&self, engine: EngineKind, document: &[u8]) -> Result<(), ApplyError>;

    /// Sends the requests of `specs` to a trial gateway for `document`, which receives no client traffic.
    ///
    /// # Errors
    /// [`ApplyError::Refused`], listing the unexpected responses.
    async fn run_specs(
        &self,
        engine: EngineKind,
        document: &[u8],
        specs: &[(String, TestSpec)],
    ) -> Result<(), ApplyError>;

    /// Sends one request to a trial gateway for `document`, on the engine that is serving.
    ///
    /// # Errors
    /// The trial gateway refuses the document, or cannot be started.
    async fn try_request(
        &self,
        document: &[u8],
        request: &SpecRequest,
    ) -> Result<super::TrialOutcome, ApplyError>;

    /// The backend hosts that the embedded gateway has ejected.
    fn ejected_hosts(&self) -> Vec<EjectedHost>;

    /// The validity of the public port's certificate that expires first. `None` without TLS.
    fn certificate_validity(&self) -> Option<CertificateValidity>;

    /// The API keys and revocations that both engines enforce.
    fn access(&self) -> &Arc<AccessStore>;

    /// The embedded gateway's buckets for the limits that a fleet shares.
    fn limiter(&self) -> &Arc<SharedLimiter>;

    /// Returns the version of the KrakenD that this node runs or would run.
    ///
    /// # Errors
    /// Fails like [`GatewayRuntime::check_engine`].
    async fn krakend_version(&self) -> Result<String, ConfigRefusedError>;

    /// Returns the path of the `krakend` binary, if KrakenD is the active engine.
    fn krakend_binary(&self) -> Option<PathBuf>;

    /// Serves `document` from now on. In-flight requests finish under the configuration they began with, and none is lost.
    ///
    /// # Errors
    /// See [`ApplyError`]. The previous configuration keeps serving.
    async fn apply(&self, document: &[u8]) -> Result<AppliedConfig, ApplyError>;

    /// Checks that `engine` is available on this node, and that the settings allow it.
    ///
    /// # Errors
    /// The error explains how to make the engine available.
    async fn check_engine(&self, engine: EngineKind) -> Result<(), ConfigRefusedError>;

    /// Like [`GatewayRuntime::apply`], but also switches to `engine`. The public port, its connections, the statistics, the
    /// restart count and the drain state are preserved.
    ///
    /// # Errors
    /// See [`ApplyError`]. The previous engine keeps serving.
    async fn change_engine(
        &self,
        engine: EngineKind,
        document: &[u8],
    ) -> Result<AppliedConfig, ApplyError>;

    /// Restarts the gateway with its current configuration. A second KrakenD process takes over while the first one drains; the
    /// embedded engine rebuilds its routes and connections.
    ///
    /// # Errors
    /// See [`ApplyError`]. The previous gateway keeps serving.
    async fn restart(&self) -> Result<AppliedConfig, ApplyError>;

    /// Reloads the TLS certificates that the configuration references.
    ///
    /// # Errors
    /// [`ApplyError::Refused`] with the file's name. The previous certificates stay in use.
    async fn reload_certificates(&self) -> Result<(), ApplyError>;

    /// While draining, the health path returns 503 and each connection closes after its next response. Requests that still arrive
    /// are served.
    fn set_draining(&self, draining: bool);

    /// Whether the gateway is draining, so that load balancers send traffic elsewhere.
    fn is_draining(&self) -> bool;

    /// Returns the file that the serving KrakenD was started from, and its digest when it was written; `None` if there is no such
    /// file.
    fn rendered_file(&self) -> Option<(PathBuf, [u8; 32])>;

    /// Converts the gateway's possibly `edited` file back into a source configuration. `source` is the document from which the
    /// file was rendered.
    ///
    /// # Errors
    /// Returns the reason why the file is not a usable configuration.
    fn recover_source(
        &self,
        edited: Vec<u8>,
        source: Option<&[u8]>,
    ) -> Result<Vec<u8>, ReverseRenderError>;

    /// Returns the digest of the rendered configuration being served, if any. It changes when a crashed gateway is restarted on
    /// other ports.
    fn rendered_digest(&self) -> Option<[u8; 32]>;

    /// Whether requests are served by a gateway right now.
    fn is_ready(&self) -> bool;

    /// Returns the statistics since the last call, and starts a new interval. Collects the gateway's own counters first.
    async fn take_statistics(&self) -> StatisticsSnapshot;

    /// Returns the samples of failed and slow requests, which both engines share.
    fn sampler(&self) -> &RequestSampler;

    /// Sets the methods and paths of the fleet's removed endpoints, under which their requests are counted.
    fn set_removed_endpoints(&self, endpoints: Vec<(String, String)>);

    /// Mirrors a percentage of the requests to the embedded engine, and reports each comparison until the receiver is dropped or
    /// the configuration changes. `document` is the configuration being served.
    ///
    /// # Errors
    /// Returns the reason why no comparison is possible.
    async fn compare(
        &self,
        document: &[u8],
        percent: u8,
    ) -> Result<mpsc::Receiver<ComparisonResult>, CompareError>;

    /// Returns the id of the serving KrakenD process; `None` if none is running, or with the embedded engine.
    fn process_id(&self) -> Option<u32>;

    /// Returns how many times a crashed gateway was restarted. The count never decreases.
    fn restarts(&self) -> u32;

    /// Stops accepting connections, finishes open requests (with `Connection: close`), then stops the gateway, all within `grace`
    /// plus the gateway's stop timeout. The final counters are collected first, so one more `take_statistics` returns them.
    async fn shutdown(&self, grace: Duration);
}

/// Why the gateway's file cannot be converted back into a source configuration.
#[derive(Debug, Error)]
pub enum ReverseRenderError {
    #[error("the gateway's file is not a JSON object")]
    NotAnObject,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Why KrakenD cannot be compared with the embedded engine.
#[derive(Debug, Error)]
pub enum CompareError {
    #[error("this node runs the embedded gateway already: there is no KrakenD to compare it with")]
    NoKrakend,
    #[error("{0}")]
    ConfigRefused(String),
}
