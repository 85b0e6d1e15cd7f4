//! From one engine to the other, behind a port that stays open.
//!
//! The new one serves before the switch turns, and the old one ends the requests that it has. The configuration's other
//! listeners belong to one engine at a time, so they are closed for a moment.

use super::{Host, Served};
use crate::runtime::embedded::Embedded;
use crate::runtime::krakend::{Binary, Krakend, Listener, listeners_of};
use crate::runtime::{Applied, ApplyError, EngineKind, Refusal, RuntimeChoice};

impl Host {
    /// KrakenD where that is `engine`, else `None`; or why this node cannot have that engine.
    pub(super) async fn reach(&self, engine: EngineKind) -> Result<Option<&Krakend>, Refusal> {
        let running = self.switch.position();
        if engine == running {
            return Ok(self.krakend.get().filter(|_| engine == EngineKind::Krakend));
        }
        let refuse = |text| Refusal { text };
        if self.options.kind != RuntimeChoice::Auto {
            return Err(refuse(format!(
                "this node's settings say `gateway: {}`, so it cannot change to {engine}: set `gateway: auto` and restart it",
                running.name()
            )));
        }
        if engine == EngineKind::Embedded {
            return Ok(None);
        }
        // Also where one was found before: it may have been removed since.
        let binary = match self.krakend.get() {
            Some(krakend) => Binary::open(krakend.program()).await.ok(),
            None => Binary::find(self.options.krakend_path.as_deref()).await,
        };
        let binary = binary.ok_or_else(|| {
            refuse("KrakenD is not installed on this node: put `krakend` on its PATH, or set `krakend_bin`".into())
        })?;
        let starting = || async { Krakend::start(&self.options, binary, &self.switch.door) };
        let krakend = self.krakend.get_or_try_init(starting).await;
        krakend.map(Some).map_err(|error| refuse(error.to_string()))
    }

    pub(super) async fn change(
        &self,
        engine: EngineKind,
        document: &[u8],
    ) -> Result<Applied, ApplyError> {
        let mut served = self.served.lock().await;
        let (old, new) = (self.krakend(), self.reach(engine).await?);
        if old.is_some() != new.is_some() {
            served.may_leave_for(document)?;
        }
        let applied = match (old, new) {
            (None, Some(krakend)) => self.turn_to_krakend(krakend, document).await?,
            (Some(krakend), None) => self.turn_to_embedded(krakend, document).await?,
            _ => self.apply_to(new, document).await?,
        };
        if old.is_some() != new.is_some() {
            served.knows_revoked = false;
            tracing::info!(target: "gateway", "{engine} serves from now on");
        }
        served.follow(document);
        Ok(applied)
    }

    async fn turn_to_krakend(
        &self,
        krakend: &Krakend,
        document: &[u8],
    ) -> Result<Applied, ApplyError> {
        krakend.check(document).await?;
        let applied = self.apply_to(Some(krakend), document).await?;
        self.switch.turn_to(EngineKind::Krakend).await;
        self.embedded.give_way();
        krakend.listens().await;
        Ok(applied)
    }

    async fn turn_to_embedded(
        &self,
        krakend: &Krakend,
        document: &[u8],
    ) -> Result<Applied, ApplyError> {
        // What can be known is known before a listener closes.
        Embedded::rehearse(document)?;
        let read = Embedded::read(document)?;
        let ready = self.port.prepare(document).await?;
        // The engine tries each of its ports once.
        krakend.close_listeners().await;
        let applied = self.embedded.apply(read, || self.port.take(ready));
        if applied.is_ok() {
            self.switch.turn_to(EngineKind::Embedded).await;
            krakend.give_way().await;
        } else {
            krakend.open_listeners().await;
        }
        applied
    }
}

impl Served {
    /// Neither engine can tell the other which tokens are revoked.
    pub(super) fn may_leave_for(&self, document: &[u8]) -> Result<(), Refusal> {
        if self.knows_revoked && listeners_of(document).iter().any(Listener::is_revoker) {
            return Err(Refusal {
                text: "the configuration has auth/revoker, and the other engine would accept the tokens that are revoked: \
                       change the engine with a version without auth/revoker, or set `gateway` on each node and revoke them again"
                    .into(),
            });
        }
        Ok(())
    }
}
