//! The public port with both engines behind it, of which one serves.

mod change;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use krakend_bundle::TestSpec;
use krakend_gateway::{RequestHandler as _, StatisticsSnapshot};
use tokio::sync::{Mutex, OnceCell, mpsc};

use super::embedded::Embedded;
use super::krakend::{self, Binary, Krakend, Listener};
use super::public::PublicPort;
use super::switch::Switch;
use super::{
    Applied, ApplyError, Compared, EngineKind, Overrides, Refusal, Runtime, RuntimeChoice,
    RuntimeKind, RuntimeOptions, StartError, needs,
};
use crate::disk::aside;

/// See the module.
pub(super) struct Host {
    options: RuntimeOptions,
    switch: Switch,
    port: PublicPort<Switch>,
    embedded: Embedded,
    /// From when it is first wanted.
    krakend: OnceCell<Krakend>,
    /// Held for each change: one at a time.
    served: Mutex<Served>,
}

/// What a change must know of the engine that serves.
#[derive(Default)]
struct Served {
    /// Of its configuration.
    listeners: Vec<Listener>,
    /// Whether somebody may have told it of revoked tokens.
    knows_revoked: bool,
}

impl Served {
    fn follow(&mut self, document: &[u8]) {
        self.listeners = krakend::listeners_of(document);
        self.knows_revoked |= self.listeners.iter().any(Listener::is_revoker);
    }
}

impl Host {
    /// Takes the public port and answers 503 on it. With a program, KrakenD is the engine.
    pub(super) fn start(
        options: RuntimeOptions,
        binary: Option<Binary>,
    ) -> Result<Self, StartError> {
        let switch = Switch::new(match binary {
            Some(_) => EngineKind::Krakend,
            None => EngineKind::Embedded,
        });
        let embedded = Embedded::new(switch.engine.clone(), options.revocations.as_deref());
        // Before anything of a node that has the port is touched.
        let port = PublicPort::open(&options, switch.clone())?;
        let krakend = binary.map(|binary| Krakend::start(&options, binary, &switch.door));
        let krakend = krakend.transpose()?;
        let mut served = Served::default();
        if krakend.is_none() {
            served.knows_revoked = options.revocations.as_ref().is_some_and(|it| it.exists());
        }
        if krakend.is_none() && options.kind == RuntimeChoice::Auto {
            // A run that was killed may have had the other engine. Mostly there is no such directory.
            let _ = krakend::clear_leftovers(&options.work_dir);
        }
        Ok(Self {
            options,
            switch,
            port,
            embedded,
            krakend: OnceCell::new_with(krakend),
            served: Mutex::new(served),
        })
    }

    /// While it is the one that serves.
    fn krakend(&self) -> Option<&Krakend> {
        let serves = self.switch.position() == EngineKind::Krakend;
        self.krakend.get().filter(|_| serves)
    }

    /// As [`Runtime::apply`], for either engine.
    async fn apply_to(
        &self,
        krakend: Option<&Krakend>,
        document: &[u8],
    ) -> Result<Applied, ApplyError> {
        let mut deferred = None;
        let mut switch_port = |ready| {
            // Queued connections are accepted only once the gateway can serve them.
            if self.port.is_queueing() {
                deferred = Some(ready);
            } else {
                self.port.take(ready);
            }
        };
        let applied = match krakend {
            Some(krakend) => {
                let ready = self.port.prepare(document).await?;
                krakend.apply(document, || switch_port(ready)).await?
            }
            None => {
                let read = Embedded::read(document)?;
                let ready = self.port.prepare(document).await?;
                self.embedded.apply(read, || switch_port(ready))?
            }
        };
        if let Some(ready) = deferred {
            self.port.take(ready);
        }
        Ok(applied)
    }
}

#[async_trait]
impl Runtime for Host {
    fn kind(&self) -> RuntimeKind {
        self.krakend().map_or(RuntimeKind::Embedded, Krakend::kind)
    }

    fn overrides(&self) -> &Overrides {
        &self.options.overrides
    }

    fn local_addr(&self) -> SocketAddr {
        self.port.address()
    }

    async fn check(&self, document: &[u8]) -> Result<(), ApplyError> {
        let document = &self.options.overrides.apply(document);
        match self.krakend() {
            Some(krakend) => krakend.check(document).await?,
            None => drop(Embedded::read(document)?),
        }
        self.port.check(document)
    }

    fn check_files(&self, engine: EngineKind, document: &[u8]) -> Result<(), Refusal> {
        match engine {
            EngineKind::Krakend => {
                aside(|| needs::scripts(&self.options.overrides.apply(document)))
            }
            // It loads them when it builds its layers.
            EngineKind::Embedded => Ok(()),
        }
    }

    async fn rehearse(&self, engine: EngineKind, document: &[u8]) -> Result<(), ApplyError> {
        let document = &self.options.overrides.apply(document);
        let krakend = self.reach(engine).await?;
        if engine != self.switch.position() {
            self.served.lock().await.may_leave_for(document)?;
        }
        self.port.check(document)?;
        aside(|| needs::files(document))?;
        match krakend {
            Some(krakend) => {
                aside(|| needs::valid_files(document))?;
                krakend.rehearse(document).await?;
            }
            None => Embedded::rehearse(document)?,
        }
        // Held, so that no change finds one of its ports taken by this.
        let served = self.served.lock().await;
        let _public = self.port.try_address(document)?;
        Ok(needs::ports(document, &served.listeners).await?)
    }

    async fn try_specs(
        &self,
        engine: EngineKind,
        document: &[u8],
        specs: &[(String, TestSpec)],
    ) -> Result<(), ApplyError> {
        let document = &self.options.overrides.apply(document);
        match self.reach(engine).await? {
            _ if specs.is_empty() => Ok(()),
            Some(krakend) => krakend.try_specs(document, specs).await,
            None => Embedded::try_specs(document, specs).await,
        }
    }

    fn krakend_program(&self) -> Option<PathBuf> {
        self.krakend().map(|it| it.program().into())
    }

    async fn apply(&self, document: &[u8]) -> Result<Applied, ApplyError> {
        let document = &self.options.overrides.apply(document);
        let mut served = self.served.lock().await;
        let applied = self.apply_to(self.krakend(), document).await?;
        served.follow(document);
        Ok(applied)
    }

    async fn offers(&self, engine: EngineKind) -> Result<(), Refusal> {
        self.reach(engine).await.map(drop)
    }

    async fn change_engine(
        &self,
        engine: EngineKind,
        document: &[u8],
    ) -> Result<Applied, ApplyError> {
        let document = &self.options.overrides.apply(document);
        self.change(engine, document).await
    }

    async fn restart(&self) -> Result<Applied, ApplyError> {
        let _alone = self.served.lock().await;
        self.port.renew().await?;
        match self.krakend() {
            Some(krakend) => krakend.restart().await,
            None => self.embedded.restart(),
        }
    }

    async fn renew_certificates(&self) -> Result<(), ApplyError> {
        self.port.renew().await
    }

    fn set_draining(&self, draining: bool) {
        self.switch.set_draining(draining);
    }

    fn is_draining(&self) -> bool {
        self.switch.is_draining()
    }

    fn rendered_file(&self) -> Option<(PathBuf, [u8; 32])> {
        self.krakend()?.rendered_file()
    }

    fn source_of(&self, found: Vec<u8>, source: Option<&[u8]>) -> Result<Vec<u8>, String> {
        match self.krakend() {
            Some(krakend) => krakend.source_of(found, source),
            None => Ok(found),
        }
    }

    fn rendered_digest(&self) -> Option<[u8; 32]> {
        match self.krakend() {
            Some(krakend) => krakend.rendered_digest(),
            None => self.embedded.rendered_digest(),
        }
    }

    fn is_ready(&self) -> bool {
        self.port.is_open() && self.rendered_digest().is_some()
    }

    fn ejected_hosts(&self) -> Vec<krakend_gateway::EjectedHost> {
        self.switch.engine.ejected_hosts()
    }

    async fn take_statistics(&self) -> StatisticsSnapshot {
        if let Some(krakend) = self.krakend() {
            krakend.collect().await;
        }
        self.switch.statistics().take_interval()
    }

    async fn compare(
        &self,
        document: &[u8],
        share: u8,
    ) -> Result<mpsc::Receiver<Compared>, String> {
        let krakend = self.krakend().ok_or(
            "this node runs the embedded gateway already: there is no KrakenD to compare it with",
        )?;
        let document = &self.options.overrides.apply(document);
        krakend.compare(document, share)
    }

    fn process_id(&self) -> Option<u32> {
        self.krakend()?.process_id()
    }

    fn restarts(&self) -> u32 {
        self.krakend.get().map_or(0, Krakend::restarts)
    }

    async fn shutdown(&self, grace: Duration) {
        self.port.close(grace).await;
        if let Some(krakend) = self.krakend.get() {
            krakend.stop().await;
        }
        self.embedded.stop().await;
    }
}
