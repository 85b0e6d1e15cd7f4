//! The real KrakenD, supervised.
//!
//! The node owns the public port; KrakenD listens on a spare loopback port. A
//! new configuration is a second process: checked, started, probed, then new
//! requests switch over while the first drains and ends. A process that dies
//! is started again with growing pauses.

mod binary;
mod collect;
mod compare;
mod counters;
mod document;
mod door;
mod gateway;
mod launch;
mod leftover;
mod listeners;
mod live;
mod log;
mod plugins;
mod relay;
mod render;
mod shared;
mod supervise;

use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use krakend_bundle::TestSpec;
use krakend_document::{SyntaxVersion, shorten_namespaces};
use krakend_gateway::{CheckStrictness, Engine, GatewayStatistics, parse};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

pub(crate) use binary::Binary;
pub use compare::Compared;
use compare::Comparison;
use document::Document;
pub(crate) use door::{DoorBody, FrontDoor};
use launch::Launcher;
pub(crate) use leftover::{clear as clear_leftovers, kill_gateways};
pub(crate) use listeners::Listener;
pub(crate) use relay::EngineRevoker;
use supervise::Supervisor;

use super::{Applied, ApplyError, RuntimeKind, RuntimeOptions, StartError};
use crate::disk::aside;

/// How often KrakenD's counters are read where they are few: a gateway that is killed takes at
/// most so much of them along.
const COLLECT_EVERY: Duration = Duration::from_secs(2);
/// Compared requests of which nobody has been told yet.
const COMPARED_AT_ONCE: usize = 64;
/// So long a sample waits for them.
const COLLECT_WITHIN: Duration = Duration::from_millis(250);

/// See the module.
pub(crate) struct Krakend {
    supervisor: Arc<Supervisor>,
    abandon: CancellationToken,
}

impl Krakend {
    /// Ready to serve behind `door`; no process runs yet.
    pub(crate) fn start(
        options: &RuntimeOptions,
        binary: Binary,
        door: &FrontDoor,
    ) -> Result<Self, StartError> {
        let dir_error = |source| StartError::WorkDir {
            path: options.work_dir.clone(),
            source,
        };
        aside(|| {
            make_private_dir(&options.work_dir)?;
            leftover::clear(&options.work_dir)
        })
        .map_err(dir_error)?;
        let abandon = CancellationToken::new();
        let launcher = Launcher::new(
            binary,
            options.work_dir.clone(),
            options.krakend_health_timeout,
            abandon.clone(),
        );
        let supervisor = Supervisor::new(
            Arc::clone(&door.0),
            launcher,
            options.drain_timeout,
            options.krakend_stop_timeout,
        );
        tokio::spawn(collect_regularly(Arc::clone(&supervisor), abandon.clone()));
        Ok(Self {
            supervisor,
            abandon,
        })
    }

    pub(crate) fn kind(&self) -> RuntimeKind {
        let serving = self
            .supervisor
            .shared
            .current()
            .map(|live| live.version.clone());
        RuntimeKind::Krakend {
            version: serving.unwrap_or_else(|| self.supervisor.launcher.installed_version()),
        }
    }

    pub(crate) fn program(&self) -> &Path {
        &self.supervisor.launcher.program
    }

    /// KrakenD's own check, and whether the plugins load.
    pub(crate) async fn check(&self, document: &[u8]) -> Result<(), ApplyError> {
        let parsed = self.supervisor.check(document).await?;
        match plugins::are_named(&parsed) {
            true => self.supervisor.launcher.try_out(&parsed).await,
            false => Ok(()),
        }
    }

    /// The check, and a start: some configurations pass the one and end the other.
    pub(crate) async fn rehearse(&self, document: &[u8]) -> Result<(), ApplyError> {
        let parsed = self.supervisor.check(document).await?;
        self.supervisor.launcher.try_out(&parsed).await
    }

    pub(crate) async fn try_specs(
        &self,
        document: &[u8],
        specs: &[(String, TestSpec)],
    ) -> Result<(), ApplyError> {
        self.supervisor
            .launcher
            .try_specs(&Document::parse(document)?, specs)
            .await
    }

    /// `ready` is called once nothing can fail any more, before the first request gets to the configuration.
    pub(crate) async fn apply(
        &self,
        document: &[u8],
        ready: impl FnOnce() + Send,
    ) -> Result<Applied, ApplyError> {
        self.supervisor.apply(document, ready).await
    }

    pub(crate) async fn restart(&self) -> Result<Applied, ApplyError> {
        self.supervisor.renew().await
    }

    /// Comes back when the ports of the configuration's other listeners are free.
    pub(crate) async fn close_listeners(&self) {
        self.supervisor.relays.close().await;
    }

    pub(crate) async fn open_listeners(&self) {
        if let Some(live) = self.supervisor.shared.current() {
            self.supervisor.relays.follow(&live).await;
        }
    }

    /// Comes back when the configuration's other listeners are open, or have had their time.
    pub(crate) async fn listens(&self) {
        self.supervisor.relays.listen().await;
    }

    /// Gives its configuration up. The process ends after its requests.
    pub(crate) async fn give_way(&self) {
        self.supervisor.give_way().await;
    }

    pub(crate) fn rendered_file(&self) -> Option<(PathBuf, [u8; 32])> {
        let live = self.supervisor.shared.current()?;
        Some((live.file.clone(), live.digest))
    }

    pub(crate) fn source_of(
        &self,
        found: Vec<u8>,
        source: Option<&[u8]>,
    ) -> Result<Vec<u8>, String> {
        let live = self.supervisor.shared.current();
        let (Some(live), Some(source)) = (live, source) else {
            return Ok(found);
        };
        let mut source: serde_json::Value =
            serde_json::from_slice(source).map_err(|error| error.to_string())?;
        // An edit below a short name must not end up beside the long name that it was translated from.
        let syntaxes = [
            SyntaxVersion::from_document(&source),
            Some(SyntaxVersion::from_release(&live.version)),
        ];
        if syntaxes.contains(&Some(SyntaxVersion::V4)) {
            shorten_namespaces(&mut source);
        }
        render::unrender(&found, &live.rendered, source.to_string().as_bytes())
    }

    pub(crate) fn rendered_digest(&self) -> Option<[u8; 32]> {
        self.supervisor.shared.current().map(|live| live.digest)
    }

    /// Adds what KrakenD has counted to the statistics.
    pub(crate) async fn collect(&self) {
        let shared = &self.supervisor.shared;
        if let Some(live) = shared.current() {
            // A gateway that answers late holds up no sample: what it counted comes with the next one.
            let collecting = live.collect(&shared.statistics);
            let _ = tokio::time::timeout(COLLECT_WITHIN, collecting).await;
        }
    }

    pub(crate) fn compare(
        &self,
        document: &[u8],
        share: u8,
    ) -> Result<mpsc::Receiver<Compared>, String> {
        let config = parse(document, CheckStrictness::Strict);
        let (config, _) = config.map_err(|report| report.to_string())?;
        let engine = Engine::without_telemetry(GatewayStatistics::new());
        let applied = engine.apply(Arc::new(config));
        applied.map_err(|error| error.to_string())?;
        let (found, receiver) = mpsc::channel(COMPARED_AT_ONCE);
        let comparison = Comparison::new(engine, share, found);
        self.supervisor.shared.compare(Some(comparison));
        Ok(receiver)
    }

    pub(crate) fn process_id(&self) -> Option<u32> {
        let live = self.supervisor.shared.current()?;
        Some(live.process.pid)
    }

    pub(crate) fn restarts(&self) -> u32 {
        self.supervisor.restarts()
    }

    /// After the public port has closed.
    pub(crate) async fn stop(&self) {
        self.supervisor.stop().await;
        self.abandon.cancel();
    }
}

/// What a configuration opens beside the gateway's own port, on either engine.
pub(crate) fn listeners_of(document: &[u8]) -> Vec<Listener> {
    Document::parse(document).map_or_else(|_| Vec::new(), |it| it.listeners())
}

impl Drop for Krakend {
    fn drop(&mut self) {
        self.abandon.cancel();
    }
}

async fn collect_regularly(supervisor: Arc<Supervisor>, abandon: CancellationToken) {
    let mut ticks = tokio::time::interval(COLLECT_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = abandon.cancelled() => return,
        }
        if let Some(live) = supervisor.shared.current() {
            live.collect(&supervisor.shared.statistics).await;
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
