//! Switches between the engines while the public port stays open.
//!
//! The new engine is ready before requests switch over, and the old one finishes its in-flight requests. The configuration's
//! extra listeners belong to one engine at a time, so they are briefly closed.

use super::{ActiveEngineState, EngineHost};
use crate::runtime::embedded::EmbeddedGateway;
use crate::runtime::krakend::{ExtraListener, KrakendBinary, KrakendGateway, extra_listeners};
use crate::runtime::{AppliedConfig, ApplyError, ConfigRefusedError, EngineKind, EngineSelection};

impl EngineHost {
    /// Returns KrakenD if `engine` selects it, or `None` for the embedded engine. Fails if this node cannot run that engine.
    pub(super) async fn resolve_engine(
        &self,
        engine: EngineKind,
    ) -> Result<Option<&KrakendGateway>, ConfigRefusedError> {
        let running = self.switch.active();
        if engine == running {
            return Ok(self.krakend.get().filter(|_| engine == EngineKind::Krakend));
        }
        let refuse = |text| ConfigRefusedError { text };
        if self.options.kind != EngineSelection::Auto {
            return Err(refuse(format!(
                "this node's settings say `gateway: {}`, so it cannot change to {engine}: set `gateway: auto` and restart it",
                running.name()
            )));
        }
        if engine == EngineKind::Embedded {
            return Ok(None);
        }
        // Check the binary even if it was found before, because it may have been removed since.
        let binary = match self.krakend.get() {
            Some(krakend) => KrakendBinary::open(krakend.binary_path()).await.ok(),
            None => KrakendBinary::find(self.options.krakend_path.as_deref()).await,
        };
        let binary = binary.ok_or_else(|| {
            refuse("KrakenD is not installed on this node: put `krakend` on its PATH, or set `krakend_bin`".into())
        })?;
        let starting =
            || async { KrakendGateway::start(&self.options, binary, &self.switch.front_proxy) };
        let krakend = self.krakend.get_or_try_init(starting).await;
        krakend.map(Some).map_err(|error| refuse(error.to_string()))
    }

    pub(super) async fn change(
        &self,
        engine: EngineKind,
        document: &[u8],
    ) -> Result<AppliedConfig, ApplyError> {
        let mut active = self.active.lock().await;
        let (old, new) = (self.active_krakend(), self.resolve_engine(engine).await?);
        if old.is_some() != new.is_some() {
            active.check_engine_change(document)?;
        }
        let applied = match (old, new) {
            (None, Some(krakend)) => self.switch_to_krakend(krakend, document).await?,
            (Some(krakend), None) => self.switch_to_embedded(krakend, document).await?,
            _ => self.apply_to(new, document).await?,
        };
        if old.is_some() != new.is_some() {
            active.may_have_revocations = false;
            tracing::info!(target: "gateway", "{engine} serves from now on");
        }
        active.update(document);
        Ok(applied)
    }

    async fn switch_to_krakend(
        &self,
        krakend: &KrakendGateway,
        document: &[u8],
    ) -> Result<AppliedConfig, ApplyError> {
        krakend.check(document).await?;
        let applied = self.apply_to(Some(krakend), document).await?;
        self.switch.switch_to(EngineKind::Krakend).await;
        self.embedded.deactivate();
        krakend.wait_for_listeners().await;
        Ok(applied)
    }

    async fn switch_to_embedded(
        &self,
        krakend: &KrakendGateway,
        document: &[u8],
    ) -> Result<AppliedConfig, ApplyError> {
        // Run all possible checks before any listener is closed.
        self.embedded.dry_run(document)?;
        let validated = EmbeddedGateway::validate(document)?;
        let prepared = self.port.prepare(document).await?;
        // Free the ports first, because the embedded engine does not retry a failed bind.
        krakend.close_listeners().await;
        let applied = self
            .embedded
            .apply(validated, || self.port.commit(prepared));
        if applied.is_ok() {
            self.switch.switch_to(EngineKind::Embedded).await;
            krakend.deactivate().await;
        } else {
            krakend.open_listeners().await;
        }
        applied
    }
}

impl ActiveEngineState {
    /// Refuses an engine change that would lose revoked tokens, which cannot be transferred between the engines.
    pub(super) fn check_engine_change(&self, document: &[u8]) -> Result<(), ConfigRefusedError> {
        if self.may_have_revocations
            && extra_listeners(document)
                .iter()
                .any(ExtraListener::is_revoker)
        {
            return Err(ConfigRefusedError {
                text: "the configuration has auth/revoker, and the other engine would accept the tokens that are revoked: \
                       change the engine with a version without auth/revoker, or set `gateway` on each node and revoke them again"
                    .into(),
            });
        }
        Ok(())
    }
}
