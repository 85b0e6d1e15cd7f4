//! Hosts both engines behind the public port, and delegates to the active one.

mod change;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use krakend_bundle::{SpecRequest, TestSpec};
use krakend_gateway::samples::RequestSampler;
use krakend_gateway::{AccessStore, RequestHandler as _, SharedLimiter, StatisticsSnapshot};
use tokio::sync::{Mutex, OnceCell, mpsc};

use super::embedded::EmbeddedGateway;
use super::krakend::{self, ExtraListener, KrakendBinary, KrakendGateway};
use super::public_port::PublicPort;
use super::switch::EngineSwitch;
use super::trial::TrialOutcome;
use super::{
    ActiveEngine, AppliedConfig, ApplyError, CompareError, ComparisonResult, ConfigOverrides,
    ConfigRefusedError, EngineKind, EngineSelection, GatewayRuntime, ReverseRenderError,
    RuntimeOptions, RuntimeStartError, preflight,
};
use crate::disk::run_blocking;

/// The gateway runtime, which owns the public port and both engines.
pub(super) struct EngineHost {
    options: RuntimeOptions,
    switch: EngineSwitch,
    port: PublicPort<EngineSwitch>,
    embedded: EmbeddedGateway,
    /// Initialized when KrakenD is first needed.
    krakend: OnceCell<KrakendGateway>,
    /// Locked during every configuration or engine change, to serialize them.
    active: Mutex<ActiveEngineState>,
}

/// The state of the active engine that a configuration or engine change must consider.
#[derive(Default)]
struct ActiveEngineState {
    /// The extra listeners of the configuration being served.
    listeners: Vec<ExtraListener>,
    /// Whether the engine may have received token revocations.
    may_have_revocations: bool,
}

impl ActiveEngineState {
    fn update(&mut self, document: &[u8]) {
        self.listeners = krakend::extra_listeners(document);
        self.may_have_revocations |= self.listeners.iter().any(ExtraListener::is_revoker);
    }
}

impl EngineHost {
    /// Binds the public port, which responds with 503 at first. If `binary` is given, KrakenD is the active engine.
    pub(super) fn start(
        options: RuntimeOptions,
        binary: Option<KrakendBinary>,
    ) -> Result<Self, RuntimeStartError> {
        let switch = EngineSwitch::new(match binary {
            Some(_) => EngineKind::Krakend,
            None => EngineKind::Embedded,
        });
        let embedded = EmbeddedGateway::new(switch.engine.clone(), options.revocations.as_deref());
        // Bind the port first, so that the files and processes of another node that holds it are left untouched.
        let port = PublicPort::open(&options, switch.clone())?;
        let krakend =
            binary.map(|binary| KrakendGateway::start(&options, binary, &switch.front_proxy));
        let krakend = krakend.transpose()?;
        let mut active = ActiveEngineState::default();
        if krakend.is_none() {
            active.may_have_revocations =
                options.revocations.as_ref().is_some_and(|it| it.exists());
        }
        if krakend.is_none() && options.kind == EngineSelection::Auto {
            // A previous run may have used KrakenD and been killed. Errors are ignored, because the directory usually does not
            // exist.
            let _ = krakend::clear_leftovers(&options.work_dir);
        }
        Ok(Self {
            options,
            switch,
            port,
            embedded,
            krakend: OnceCell::new_with(krakend),
            active: Mutex::new(active),
        })
    }

    /// Returns KrakenD if it is the active engine.
    fn active_krakend(&self) -> Option<&KrakendGateway> {
        let is_active = self.switch.active() == EngineKind::Krakend;
        self.krakend.get().filter(|_| is_active)
    }

    /// Like [`GatewayRuntime::apply`], on `krakend` if given and otherwise on the embedded engine.
    async fn apply_to(
        &self,
        krakend: Option<&KrakendGateway>,
        document: &[u8],
    ) -> Result<AppliedConfig, ApplyError> {
        let mut deferred = None;
        let mut switch_port = |prepared| {
            // Queued connections are accepted only once the gateway can serve them.
            if self.port.is_queueing() {
                deferred = Some(prepared);
            } else {
                self.port.commit(prepared);
            }
        };
        let applied = match krakend {
            Some(krakend) => {
                let prepared = self.port.prepare(document).await?;
                krakend.apply(document, || switch_port(prepared)).await?
            }
            None => {
                let validated = EmbeddedGateway::validate(document)?;
                let prepared = self.port.prepare(document).await?;
                self.embedded.apply(validated, || switch_port(prepared))?
            }
        };
        if let Some(prepared) = deferred {
            self.port.commit(prepared);
        }
        Ok(applied)
    }
}

#[async_trait]
impl GatewayRuntime for EngineHost {
    fn kind(&self) -> ActiveEngine {
        self.active_krakend()
            .map_or(ActiveEngine::Embedded, KrakendGateway::kind)
    }

    fn overrides(&self) -> &ConfigOverrides {
        &self.options.overrides
    }

    fn local_addr(&self) -> SocketAddr {
        self.port.address()
    }

    async fn check(&self, document: &[u8]) -> Result<(), ApplyError> {
        let document = &self.options.overrides.apply(document);
        match self.active_krakend() {
            Some(krakend) => krakend.check(document).await?,
            None => drop(EmbeddedGateway::validate(document)?),
        }
        self.port.check(document)
    }

    fn check_files(&self, engine: EngineKind, document: &[u8]) -> Result<(), ConfigRefusedError> {
        match engine {
            EngineKind::Krakend => {
                run_blocking(|| preflight::require_scripts(&self.options.overrides.apply(document)))
            }
            // The embedded engine loads the files itself when it builds its layers.
            EngineKind::Embedded => Ok(()),
        }
    }

    fn check_local_inputs(&self, document: &[u8]) -> Result<(), ApplyError> {
        let document = &self.options.overrides.apply(document);
        self.port.check(document)?;
        run_blocking(|| preflight::require_files(document))?;
        Ok(run_blocking(|| preflight::require_valid_files(document))?)
    }

    async fn dry_run(&self, engine: EngineKind, document: &[u8]) -> Result<(), ApplyError> {
        let document = &self.options.overrides.apply(document);
        let krakend = self.resolve_engine(engine).await?;
        if engine != self.switch.active() {
            self.active.lock().await.check_engine_change(document)?;
        }
        self.port.check(document)?;
        run_blocking(|| preflight::require_files(document))?;
        match krakend {
            Some(krakend) => {
                run_blocking(|| preflight::require_valid_files(document))?;
                krakend.dry_run(document).await?;
            }
            None => self.embedded.dry_run(document)?,
        }
        // Hold the lock, so that a concurrent change does not find its ports bound by this dry run.
        let active = self.active.lock().await;
        let _public = self.port.try_address(document)?;
        Ok(preflight::require_free_ports(document, &active.listeners).await?)
    }

    async fn run_specs(
        &self,
        engine: EngineKind,
        document: &[u8],
        specs: &[(String, TestSpec)],
    ) -> Result<(), ApplyError> {
        let document = &self.options.overrides.apply(document);
        match self.resolve_engine(engine).await? {
            _ if specs.is_empty() => Ok(()),
            Some(krakend) => krakend.run_specs(document, specs).await,
            None => self.embedded.run_specs(document, specs).await,
        }
    }

    async fn try_request(
        &self,
        document: &[u8],
        request: &SpecRequest,
    ) -> Result<TrialOutcome, ApplyError> {
        let document = &self.options.overrides.apply(document);
        match self.resolve_engine(self.kind().engine()).await? {
            Some(krakend) => krakend.try_request(document, request).await,
            None => self.embedded.try_request(document, request).await,
        }
    }

    fn access(&self) -> &Arc<AccessStore> {
        self.switch.engine.access()
    }

    fn limiter(&self) -> &Arc<SharedLimiter> {
        self.switch.engine.limiter()
    }

    async fn krakend_version(&self) -> Result<String, ConfigRefusedError> {
        let Some(krakend) = self.resolve_engine(EngineKind::Krakend).await? else {
            return Ok(String::new());
        };
        // The file may have been replaced since the serving process started.
        let installed = KrakendBinary::open(krakend.binary_path()).await;
        installed
            .map(|it| it.version)
            .map_err(|error| ConfigRefusedError {
                text: error.to_string(),
            })
    }

    fn krakend_binary(&self) -> Option<PathBuf> {
        self.active_krakend().map(|it| it.binary_path().into())
    }

    async fn apply(&self, document: &[u8]) -> Result<AppliedConfig, ApplyError> {
        let document = &self.options.overrides.apply(document);
        let mut active = self.active.lock().await;
        let applied = self.apply_to(self.active_krakend(), document).await?;
        active.update(document);
        Ok(applied)
    }

    async fn check_engine(&self, engine: EngineKind) -> Result<(), ConfigRefusedError> {
        self.resolve_engine(engine).await.map(drop)
    }

    async fn change_engine(
        &self,
        engine: EngineKind,
        document: &[u8],
    ) -> Result<AppliedConfig, ApplyError> {
        let document = &self.options.overrides.apply(document);
        self.change(engine, document).await
    }

    async fn restart(&self) -> Result<AppliedConfig, ApplyError> {
        let _guard = self.active.lock().await;
        self.port.reload_certificates().await?;
        match self.active_krakend() {
            Some(krakend) => krakend.restart().await,
            None => self.embedded.restart(),
        }
    }

    async fn reload_certificates(&self) -> Result<(), ApplyError> {
        self.port.reload_certificates().await
    }

    fn set_draining(&self, draining: bool) {
        self.switch.set_draining(draining);
    }

    fn is_draining(&self) -> bool {
        self.switch.is_draining()
    }

    fn rendered_file(&self) -> Option<(PathBuf, [u8; 32])> {
        self.active_krakend()?.rendered_file()
    }

    fn recover_source(
        &self,
        edited: Vec<u8>,
        source: Option<&[u8]>,
    ) -> Result<Vec<u8>, ReverseRenderError> {
        match self.active_krakend() {
            Some(krakend) => krakend.recover_source(edited, source),
            None => Ok(edited),
        }
    }

    fn rendered_digest(&self) -> Option<[u8; 32]> {
        match self.active_krakend() {
            Some(krakend) => krakend.rendered_digest(),
            None => self.embedded.rendered_digest(),
        }
    }

    fn is_ready(&self) -> bool {
        self.port.is_open() && self.rendered_digest().is_some()
    }

    fn ejected_hosts(&self) -> Vec<krakend_gateway::EjectedHost> {
        let mut ejected = self.switch.engine.ejected_hosts();
        for it in &mut ejected {
            it.host = krakend_log::redact(&it.host).into_owned();
        }
        ejected
    }

    fn certificate_validity(&self) -> Option<krakend_gateway::CertificateValidity> {
        self.port.certificate_validity()
    }

    async fn take_statistics(&self) -> StatisticsSnapshot {
        if let Some(krakend) = self.active_krakend() {
            krakend.collect().await;
        }
        self.switch.statistics().take_interval()
    }

    fn sampler(&self) -> &RequestSampler {
        self.switch.statistics().sampler()
    }

    fn set_removed_endpoints(&self, endpoints: Vec<(String, String)>) {
        self.switch.statistics().set_removed_endpoints(endpoints);
    }

    async fn compare(
        &self,
        document: &[u8],
        percent: u8,
    ) -> Result<mpsc::Receiver<ComparisonResult>, CompareError> {
        let krakend = self.active_krakend().ok_or(CompareError::NoKrakend)?;
        let document = &self.options.overrides.apply(document);
        krakend.compare(document, percent)
    }

    fn process_id(&self) -> Option<u32> {
        self.active_krakend()?.process_id()
    }

    fn restarts(&self) -> u32 {
        self.krakend.get().map_or(0, KrakendGateway::restarts)
    }

    async fn shutdown(&self, grace: Duration) {
        self.port.close(grace).await;
        if let Some(krakend) = self.krakend.get() {
            krakend.stop().await;
        }
        self.embedded.stop().await;
    }
}
