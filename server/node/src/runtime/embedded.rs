//! The embedded engine as a runtime.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use krakend_gateway::{Engine, ServiceConfig, Statistics, StatisticsSnapshot, Strictness, parse};
use sha2::{Digest, Sha256};

use super::krakend::EngineRevoker;
use super::public::PublicPort;
use super::{Applied, ApplyError, Refusal, Runtime, RuntimeKind, RuntimeOptions, StartError};

/// See the module.
pub(crate) struct EmbeddedRuntime {
    engine: Engine,
    port: PublicPort<Engine>,
    revoker: EngineRevoker,
    digest: Mutex<Option<[u8; 32]>>,
}

impl EmbeddedRuntime {
    /// Takes the public port and answers 503 on it.
    pub(crate) async fn start(options: RuntimeOptions) -> Result<Arc<Self>, StartError> {
        let engine = Engine::new(Statistics::new());
        if let Some(file) = &options.revocations {
            engine.keep_revocations(file);
        }
        Ok(Arc::new(Self {
            port: PublicPort::open(&options, engine.clone())?,
            engine,
            revoker: EngineRevoker::default(),
            digest: Mutex::new(None),
        }))
    }
}

#[async_trait]
impl Runtime for EmbeddedRuntime {
    fn kind(&self) -> RuntimeKind {
        RuntimeKind::Embedded
    }

    fn local_addr(&self) -> SocketAddr {
        self.port.address()
    }

    async fn check(&self, document: &[u8]) -> Result<(), ApplyError> {
        read(document)?;
        self.port.check(document)
    }

    async fn apply(&self, document: &[u8]) -> Result<Applied, ApplyError> {
        let config = read(document)?;
        let ready = self.port.prepare(document).await?;
        let taking = || self.port.take(ready);
        self.engine
            .apply_with(Arc::new(config), taking)
            .map_err(|error| Refusal {
                text: error.to_string(),
            })?;
        self.revoker.follow(&self.engine);
        let rendered_digest = Sha256::digest(document).into();
        *self.digest.lock().unwrap_or_else(PoisonError::into_inner) = Some(rendered_digest);
        Ok(Applied { rendered_digest })
    }

    async fn restart(&self) -> Result<Applied, ApplyError> {
        let config = self.engine.config().ok_or(ApplyError::NoConfiguration)?;
        self.port.renew().await?;
        self.engine.apply(config).map_err(|error| Refusal {
            text: error.to_string(),
        })?;
        let rendered_digest = self.rendered_digest().unwrap_or_default();
        Ok(Applied { rendered_digest })
    }

    async fn renew_certificates(&self) -> Result<(), ApplyError> {
        self.port.renew().await
    }

    fn set_draining(&self, draining: bool) {
        self.engine.set_draining(draining);
    }

    fn is_draining(&self) -> bool {
        self.engine.is_draining()
    }

    /// It runs from memory.
    fn rendered_file(&self) -> Option<(PathBuf, [u8; 32])> {
        None
    }

    fn rendered_digest(&self) -> Option<[u8; 32]> {
        *self.digest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_ready(&self) -> bool {
        self.port.is_open() && self.engine.is_ready()
    }

    async fn take_statistics(&self) -> StatisticsSnapshot {
        self.engine.statistics().take_interval()
    }

    async fn shutdown(&self, grace: Duration) {
        self.port.close(grace).await;
        self.engine.close().await;
        self.revoker.close();
    }
}

fn read(document: &[u8]) -> Result<ServiceConfig, ApplyError> {
    match parse(document, Strictness::Strict) {
        Ok((config, _warnings)) => Ok(config),
        Err(report) => {
            let errors: Vec<String> = report.errors().map(ToString::to_string).collect();
            Err(Refusal {
                text: errors.join("\n"),
            }
            .into())
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_engine_writes_where_the_output_of_a_krakend_goes() {
        assert_eq!(krakend_gateway::LOG_TARGET, krakend_log::FOREIGN);
    }
}
