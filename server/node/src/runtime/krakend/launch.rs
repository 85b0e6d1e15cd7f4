//! Launches a KrakenD process for a configuration, and waits until it is healthy.

use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use http::uri::Authority;
use krakend_bundle::{SpecRequest, TestSpec};
use krakend_gateway::{Admission, GatewayStatistics, ProxiedRoutes};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;

use super::backend_errors::BackendErrorReader;
use super::binary::KrakendBinary;
use super::counters::MetricsSource;
use super::document::KrakendDocument;
use super::gateway_process::GatewayProcess;
use super::instance::{InstanceActivity, KrakendInstance};
use super::log::ProcessOutputTail;
use super::plugins;
use super::scrape::MetricsScraper;
use super::upload_timeouts::UploadTimeouts;
use crate::runtime::process::is_listening;
use crate::runtime::{ApplyError, TrialOutcome, specs, trial};

/// How many launches are attempted, because another process may bind a spare port before KrakenD does.
const MAX_PORT_ATTEMPTS: usize = 5;
const PORT_IN_USE_MESSAGE: &str = "bind: address already in use";
const MAX_TRIAL_LOG_LINES: usize = 20;
const PROBE_INTERVAL: Duration = Duration::from_millis(20);

/// Starts KrakenD processes.
pub(crate) struct KrakendLauncher {
    pub(crate) binary_path: PathBuf,
    /// The version that the binary last reported.
    installed_version: Mutex<String>,
    pub(crate) work_dir: PathBuf,
    pub(crate) health_timeout: Duration,
    pub(crate) cancel: CancellationToken,
    statistics: Arc<GatewayStatistics>,
    admission: Arc<Admission>,
    launch_count: AtomicU64,
}

/// The reason why one launch attempt failed.
enum LaunchError {
    /// Another process has bound a port, so the launch is retried with new ports.
    PortInUse(ApplyError),
    Fatal(ApplyError),
}

impl KrakendLauncher {
    pub(crate) fn new(
        binary: KrakendBinary,
        work_dir: PathBuf,
        health_timeout: Duration,
        cancel: CancellationToken,
        statistics: Arc<GatewayStatistics>,
        admission: Arc<Admission>,
    ) -> Self {
        Self {
            binary_path: binary.path,
            installed_version: Mutex::new(binary.version),
            work_dir,
            health_timeout,
            cancel,
            statistics,
            admission,
            launch_count: AtomicU64::new(0),
        }
    }

    /// Reads the installed binary's version again, because an upgrade can replace the binary while the node runs.
    pub(crate) async fn installed_binary(&self) -> Result<KrakendBinary, ApplyError> {
        let binary = KrakendBinary::open(&self.binary_path)
            .await
            .map_err(std::io::Error::other);
        let binary = binary.map_err(ApplyError::io("reading KrakenD's version"))?;
        let mut cached_version = self.installed_version.lock();
        if *cached_version != binary.version {
            tracing::info!(target: "gateway", "{} has changed from KrakenD {cached_version} to {}", self.binary_path.display(), binary.version);
            cached_version.clone_from(&binary.version);
        }
        Ok(binary)
    }

    pub(crate) fn installed_version(&self) -> String {
        self.installed_version.lock().clone()
    }

    /// Starts a KrakenD for `source`, and returns it once it is healthy.
    pub(crate) async fn launch(
        &self,
        source: &[u8],
        document: &KrakendDocument,
    ) -> Result<Arc<KrakendInstance>, ApplyError> {
        self.run(Some(source), document).await
    }

    /// Starts a trial KrakenD that gets no traffic, to verify that it starts and that its plugins load.
    pub(crate) async fn dry_run(&self, document: &KrakendDocument) -> Result<(), ApplyError> {
        let document = document.for_trial();
        let instance = self.run(None, &document).await?;
        instance.process.kill().await;
        instance.process.wait_for_output().await;
        Ok(plugins::check_loaded(
            &document,
            &instance.process.output.to_vec(),
        )?)
    }

    /// Starts a trial KrakenD and runs the test specs against it.
    pub(crate) async fn run_specs(
        &self,
        document: &KrakendDocument,
        specs: &[(String, TestSpec)],
    ) -> Result<(), ApplyError> {
        let instance = self.run(None, &document.for_trial()).await?;
        let result = specs::run(specs, ([127, 0, 0, 1], instance.port).into()).await;
        instance.process.kill().await;
        Ok(result?)
    }

    /// Starts a trial KrakenD, sends it one request, and adds the problems that it has logged.
    pub(crate) async fn try_request(
        &self,
        document: &KrakendDocument,
        request: &SpecRequest,
    ) -> Result<TrialOutcome, ApplyError> {
        let instance = self.run(None, &document.for_trial()).await?;
        let address = ([127, 0, 0, 1], instance.port).into();
        let mut outcome = trial::send(request, address, trial::MAX_SHOWN_BODY_BYTES).await;
        instance.process.kill().await;
        instance.process.wait_for_output().await;
        let mut lines = instance.process.output.to_vec();
        lines.retain(|line| line.contains("ERROR") || line.contains("WARNING"));
        outcome.log = lines.split_off(lines.len().saturating_sub(MAX_TRIAL_LOG_LINES));
        Ok(outcome)
    }

    /// Starts a process. One without a `source` is a trial.
    async fn run(
        &self,
        source: Option<&[u8]>,
        document: &KrakendDocument,
    ) -> Result<Arc<KrakendInstance>, ApplyError> {
        let binary = self.installed_binary().await?;
        let (document, translation) = document.translated_for(&binary.version)?;
        for warning in translation.warnings.iter().filter(|_| source.is_some()) {
            tracing::warn!(target: "gateway", "{warning}");
        }
        let mut attempt = 1;
        loop {
            match self.attempt(&binary, source, &document).await {
                Ok(instance) => return Ok(instance),
                Err(LaunchError::PortInUse(_)) if attempt < MAX_PORT_ATTEMPTS => attempt += 1,
                Err(LaunchError::PortInUse(error) | LaunchError::Fatal(error)) => {
                    return Err(error);
                }
            }
        }
    }

    async fn attempt(
        &self,
        binary: &KrakendBinary,
        source: Option<&[u8]>,
        document: &KrakendDocument,
    ) -> Result<Arc<KrakendInstance>, LaunchError> {
        let io = |operation: &str| {
            let operation = operation.to_owned();
            |e| LaunchError::Fatal(ApplyError::io(operation)(e))
        };
        let spare = spare_ports(1 + document.port_count());
        let mut ports = spare.map_err(io("finding spare ports for the gateway"))?;
        let port = ports.remove(0);
        let counters = MetricsSource::select(&binary.version, document.backends().count());
        let rendered = document.render(counters, &ports);
        let number = self.launch_count.fetch_add(1, Ordering::Relaxed) + 1;
        let file = self.work_dir.join(format!("gateway-{number}.json"));
        let upload_timeouts = UploadTimeouts::new(document);
        let errors = source.map(|_| {
            BackendErrorReader::new(
                document,
                self.statistics.sampler().clone(),
                upload_timeouts.clone(),
            )
        });
        let process = GatewayProcess::spawn(
            binary,
            &file,
            &rendered.bytes,
            port,
            ProcessOutputTail::new(errors),
            self.cancel.child_token(),
        )
        .map_err(io("starting the gateway"))?;
        let instance = KrakendInstance {
            process,
            file: file.clone(),
            port,
            authority: Authority::try_from(format!("127.0.0.1:{port}"))
                .map_err(|error| io("addressing the gateway")(std::io::Error::other(error)))?,
            ports,
            digest: Sha256::digest(&rendered.bytes).into(),
            version: binary.version.clone(),
            rendered: rendered.bytes,
            routes: source.and_then(|source| self.routes_of(source)),
            path_guard: source.and_then(krakend_gateway::PathGuard::for_document),
            token_screen: source.and_then(krakend_gateway::TokenScreen::for_document),
            client_ip_rules: document.client_ip_rules(),
            needs_forwarded_proto: document.needs_forwarded_proto(),
            health_path: document.health_path(),
            expects_health_200: document.expects_health_200(),
            listeners: rendered.listeners,
            upload_timeouts,
            counters: (rendered.counters)
                .map(|(source, port)| MetricsScraper::new(source, port, document.backend_names())),
            activity: InstanceActivity::default(),
        };
        match self.wait_until_healthy(&instance).await {
            Ok(()) => Ok(Arc::new(instance)),
            Err(error) => {
                instance.process.kill().await;
                Err(error)
            }
        }
    }

    /// Parses the routes by which requests are counted. If KrakenD accepts a configuration that our parser rejects, it is still
    /// served, but requests are not attributed to endpoints.
    fn routes_of(&self, source: &[u8]) -> Option<ProxiedRoutes> {
        let routes = ProxiedRoutes::for_document(source, &self.statistics, &self.admission);
        if routes.is_none() {
            tracing::warn!(target: "gateway", "requests cannot be told apart by endpoint; `krakend-node check` says why");
        }
        routes
    }

    async fn wait_until_healthy(&self, instance: &KrakendInstance) -> Result<(), LaunchError> {
        let started = Instant::now();
        while started.elapsed() < self.health_timeout {
            if instance.process.has_exited() {
                return Err(early_exit_error(instance).await);
            }
            if instance.is_healthy().await && owns_port(instance) {
                return match port_conflict(instance) {
                    Some(error) => Err(error),
                    None => Ok(()),
                };
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
        let reason = format!(
            "did not answer its health check within {} ms",
            self.health_timeout.as_millis()
        );
        Err(LaunchError::Fatal(not_healthy(instance, reason)))
    }
}

/// Whether the process that listens on the port is the launched one. If another process bound the port first, the launched one
/// will exit.
fn owns_port(instance: &KrakendInstance) -> bool {
    !instance.process.has_exited()
        && is_listening(instance.process.pid, instance.port) != Some(false)
}

/// Searches the output for a failed bind of an extra port, because KrakenD keeps running without that listener.
fn port_conflict(instance: &KrakendInstance) -> Option<LaunchError> {
    let is_in_use = |port: &u16| {
        let line = format!(":{port}: {PORT_IN_USE_MESSAGE}");
        instance.process.output.any_contains(&line)
    };
    let has_conflict = instance.ports.iter().any(is_in_use);
    has_conflict.then(|| {
        LaunchError::PortInUse(not_healthy(
            instance,
            "lost a port to another program".into(),
        ))
    })
}

async fn early_exit_error(instance: &KrakendInstance) -> LaunchError {
    let status = instance.process.wait_for_output().await;
    let exit_status = status.map_or_else(|| "in an unknown way".to_owned(), |s| s.to_string());
    let error = not_healthy(
        instance,
        format!("ended before it was healthy ({exit_status})"),
    );
    if instance.process.output.any_contains(PORT_IN_USE_MESSAGE) {
        LaunchError::PortInUse(error)
    } else {
        LaunchError::Fatal(error)
    }
}

fn not_healthy(instance: &KrakendInstance, reason: String) -> ApplyError {
    ApplyError::NotHealthy {
        reason,
        last_lines: instance.process.output.without_trace(),
    }
}

/// Returns `count` loopback ports that are free at the time of the call.
fn spare_ports(count: usize) -> std::io::Result<Vec<u16>> {
    let listeners: std::io::Result<Vec<_>> = (0..count)
        .map(|_| TcpListener::bind(("127.0.0.1", 0)))
        .collect();
    let ports = listeners?.into_iter().map(|it| Ok(it.local_addr()?.port()));
    ports.collect()
}
