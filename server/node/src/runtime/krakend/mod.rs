//! Runs and supervises a real KrakenD.
//!
//! The node owns the public port, and KrakenD listens on a spare loopback port. A new configuration is checked, then started and
//! probed as a second process. New requests switch over to it while the first process drains and exits. A crashed process is
//! restarted with exponential backoff.

mod backend_errors;
mod binary;
mod compare;
mod counters;
mod document;
mod front_proxy;
mod gateway_process;
mod instance;
mod launch;
mod listeners;
mod log;
mod orphans;
mod plugins;
mod proxy_state;
mod relay;
mod render;
mod scrape;
mod supervisor;
mod upload_timeouts;

use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use krakend_bundle::{SpecRequest, TestSpec};
use krakend_document::{SyntaxVersion, shorten_namespaces};
use krakend_gateway::{CheckStrictness, Engine, GatewayStatistics, parse};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

pub(crate) use binary::KrakendBinary;
pub use compare::ComparisonResult;
use compare::ShadowComparison;
use document::KrakendDocument;
pub(crate) use front_proxy::{FrontProxy, FrontProxyBody};
use launch::KrakendLauncher;
pub(crate) use listeners::ExtraListener;
pub(crate) use orphans::{clear as clear_leftovers, kill_gateways};
pub(crate) use relay::EmbeddedRevokerListener;
use supervisor::KrakendSupervisor;

use super::process::open_file_count;
use super::{
    ActiveEngine, AppliedConfig, ApplyError, CompareError, ReverseRenderError, RuntimeOptions,
    RuntimeStartError,
};
use crate::disk::run_blocking;

/// How often KrakenD's counters are scraped, as long as they are few. A killed gateway loses at most this interval's counts.
const COLLECT_INTERVAL: Duration = Duration::from_secs(2);
/// How many comparison results may be queued for the receiver.
const COMPARISON_QUEUE_CAPACITY: usize = 64;
/// How long a statistics sample waits for KrakenD's counters.
const COLLECT_TIMEOUT: Duration = Duration::from_millis(250);

/// The engine that serves through supervised KrakenD processes.
pub(crate) struct KrakendGateway {
    supervisor: Arc<KrakendSupervisor>,
    cancel: CancellationToken,
}

impl KrakendGateway {
    /// Sets up the supervisor behind the front proxy. No process is started yet.
    pub(crate) fn start(
        options: &RuntimeOptions,
        binary: KrakendBinary,
        proxy: &FrontProxy,
    ) -> Result<Self, RuntimeStartError> {
        let dir_error = |source| RuntimeStartError::WorkDir {
            path: options.work_dir.clone(),
            source,
        };
        run_blocking(|| {
            make_private_dir(&options.work_dir)?;
            orphans::clear(&options.work_dir)
        })
        .map_err(dir_error)?;
        let cancel = CancellationToken::new();
        let launcher = KrakendLauncher::new(
            binary,
            options.work_dir.clone(),
            options.krakend_health_timeout,
            cancel.clone(),
            proxy.0.statistics.clone(),
            proxy.0.admission.clone(),
        );
        let supervisor = KrakendSupervisor::new(
            Arc::clone(&proxy.0),
            launcher,
            options.drain_timeout,
            options.krakend_stop_timeout,
        );
        tokio::spawn(collect_periodically(
            Arc::clone(&supervisor),
            cancel.clone(),
        ));
        Ok(Self { supervisor, cancel })
    }

    pub(crate) fn kind(&self) -> ActiveEngine {
        let serving = self
            .supervisor
            .proxy
            .current()
            .map(|instance| instance.version.clone());
        ActiveEngine::Krakend {
            version: serving.unwrap_or_else(|| self.supervisor.launcher.installed_version()),
        }
    }

    pub(crate) fn binary_path(&self) -> &Path {
        &self.supervisor.launcher.binary_path
    }

    /// Runs KrakenD's own check, and verifies that the configured plugins load.
    pub(crate) async fn check(&self, document: &[u8]) -> Result<(), ApplyError> {
        let parsed = self.supervisor.check(document).await?;
        if plugins::are_configured(&parsed) {
            self.supervisor.launcher.dry_run(&parsed).await
        } else {
            Ok(())
        }
    }

    /// Runs KrakenD's check and a trial start, because some configurations pass the check but crash at startup.
    pub(crate) async fn dry_run(&self, document: &[u8]) -> Result<(), ApplyError> {
        let parsed = self.supervisor.check(document).await?;
        self.supervisor.launcher.dry_run(&parsed).await
    }

    pub(crate) async fn run_specs(
        &self,
        document: &[u8],
        specs: &[(String, TestSpec)],
    ) -> Result<(), ApplyError> {
        self.supervisor
            .launcher
            .run_specs(&KrakendDocument::parse(document)?, specs)
            .await
    }

    pub(crate) async fn try_request(
        &self,
        document: &[u8],
        request: &SpecRequest,
    ) -> Result<super::TrialOutcome, ApplyError> {
        let parsed = self.supervisor.check(document).await?;
        self.supervisor.launcher.try_request(&parsed, request).await
    }

    /// Applies the configuration. `on_ready` is called after the last step that can fail, and before the first request reaches
    /// the new configuration.
    pub(crate) async fn apply(
        &self,
        document: &[u8],
        on_ready: impl FnOnce() + Send,
    ) -> Result<AppliedConfig, ApplyError> {
        self.supervisor.apply(document, on_ready).await
    }

    pub(crate) async fn restart(&self) -> Result<AppliedConfig, ApplyError> {
        self.supervisor.restart_gracefully().await
    }

    /// Closes the configuration's extra listeners, and waits until their ports are free.
    pub(crate) async fn close_listeners(&self) {
        self.supervisor.relays.close().await;
    }

    pub(crate) async fn open_listeners(&self) {
        if let Some(instance) = self.supervisor.proxy.current() {
            self.supervisor.relays.retarget(&instance).await;
        }
    }

    /// Waits until the configuration's extra listeners are bound, or a timeout expires.
    pub(crate) async fn wait_for_listeners(&self) {
        self.supervisor.relays.wait_until_bound().await;
    }

    /// Unloads the configuration. The process exits after its in-flight requests finish.
    pub(crate) async fn deactivate(&self) {
        self.supervisor.deactivate().await;
    }

    pub(crate) fn rendered_file(&self) -> Option<(PathBuf, [u8; 32])> {
        let instance = self.supervisor.proxy.current()?;
        Some((instance.file.clone(), instance.digest))
    }

    pub(crate) fn recover_source(
        &self,
        edited: Vec<u8>,
        source: Option<&[u8]>,
    ) -> Result<Vec<u8>, ReverseRenderError> {
        let instance = self.supervisor.proxy.current();
        let (Some(instance), Some(source)) = (instance, source) else {
            return Ok(edited);
        };
        let mut source: serde_json::Value = serde_json::from_slice(source)?;
        // Shorten the source's namespaces too. Otherwise an edit under a short name would be added next to the long name that it
        // was translated from.
        let syntaxes = [
            SyntaxVersion::from_document(&source),
            Some(SyntaxVersion::from_release(&instance.version)),
        ];
        if syntaxes.contains(&Some(SyntaxVersion::V4)) {
            shorten_namespaces(&mut source);
        }
        render::recover_source(&edited, &instance.rendered, source.to_string().as_bytes())
    }

    pub(crate) fn rendered_digest(&self) -> Option<[u8; 32]> {
        self.supervisor
            .proxy
            .current()
            .map(|instance| instance.digest)
    }

    /// Adds KrakenD's backend counters to the statistics.
    pub(crate) async fn collect(&self) {
        let shared = &self.supervisor.proxy;
        if let Some(instance) = shared.current() {
            // A slow gateway must not delay the sample. Its counts go into the next sample instead.
            let collecting = instance.collect(&shared.statistics);
            let _ = tokio::time::timeout(COLLECT_TIMEOUT, collecting).await;
        }
    }

    pub(crate) fn compare(
        &self,
        document: &[u8],
        percent: u8,
    ) -> Result<mpsc::Receiver<ComparisonResult>, CompareError> {
        let config = parse(document, CheckStrictness::Strict);
        let (config, _) =
            config.map_err(|report| CompareError::ConfigRefused(report.to_string()))?;
        let engine = Engine::without_telemetry(GatewayStatistics::new());
        let applied = engine.apply(Arc::new(config));
        applied.map_err(|error| CompareError::ConfigRefused(error.to_string()))?;
        let (sender, receiver) = mpsc::channel(COMPARISON_QUEUE_CAPACITY);
        let comparison = ShadowComparison::new(engine, percent, sender);
        self.supervisor.proxy.set_comparison(Some(comparison));
        Ok(receiver)
    }

    pub(crate) fn process_id(&self) -> Option<u32> {
        let instance = self.supervisor.proxy.current()?;
        Some(instance.process.pid)
    }

    pub(crate) fn restarts(&self) -> u32 {
        self.supervisor.restarts()
    }

    /// Stops all KrakenD processes. Call this after the public port has closed.
    pub(crate) async fn stop(&self) {
        self.supervisor.stop().await;
        self.cancel.cancel();
    }
}

/// Returns the listeners that a configuration opens besides the gateway's main port, on either engine.
pub(crate) fn extra_listeners(document: &[u8]) -> Vec<ExtraListener> {
    KrakendDocument::parse(document).map_or_else(|_| Vec::new(), |it| it.listeners())
}

impl Drop for KrakendGateway {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

async fn collect_periodically(supervisor: Arc<KrakendSupervisor>, cancel: CancellationToken) {
    let mut ticks = tokio::time::interval(COLLECT_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = cancel.cancelled() => return krakend_gateway::set_krakend_open_files(0),
        }
        if let Some(instance) = supervisor.proxy.current() {
            let pid = instance.process.pid;
            let counting = tokio::task::spawn_blocking(move || open_file_count(pid));
            krakend_gateway::set_krakend_open_files(counting.await.unwrap_or(0));
            instance.collect(&supervisor.proxy.statistics).await;
        }
    }
}

fn make_private_dir(path: &Path) -> std::io::Result<()> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700))
}
