//! Runs the embedded gateway engine inside the node's process.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use krakend_bundle::{SpecRequest, TestSpec};
use krakend_gateway::samples::{SampleDetail, SampleOptions};
use krakend_gateway::{CheckStrictness, Engine, Server, ServiceConfig, parse};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::krakend::EmbeddedRevokerListener;
use super::{AppliedConfig, ApplyError, ConfigRefusedError, TrialOutcome, specs, trial};
use crate::disk::run_blocking;

/// The embedded engine's configuration while KrakenD serves. It has no routes and opens no ports.
const EMPTY_CONFIG: &[u8] = br#"{"version": 3, "endpoints": []}"#;

/// The in-process engine, with its revocation listener and the digest of its configuration.
pub(super) struct EmbeddedGateway {
    engine: Engine,
    revoker: EmbeddedRevokerListener,
    digest: Mutex<Option<[u8; 32]>>,
}

/// A document that the engine's check accepts.
pub(super) struct ValidatedConfig {
    config: Arc<ServiceConfig>,
    digest: [u8; 32],
}

impl EmbeddedGateway {
    /// `revocations` is the file in which revoked tokens are persisted.
    pub(super) fn new(engine: Engine, revocations: Option<&Path>) -> Self {
        if let Some(file) = revocations {
            engine.persist_revocations(file);
        }
        Self {
            engine,
            revoker: EmbeddedRevokerListener::default(),
            digest: Mutex::new(None),
        }
    }

    /// Parses and validates a document with the engine's strict check.
    pub(super) fn validate(document: &[u8]) -> Result<ValidatedConfig, ApplyError> {
        match parse(document, CheckStrictness::Strict) {
            Ok((config, _warnings)) => Ok(ValidatedConfig {
                config: Arc::new(config),
                digest: Sha256::digest(document).into(),
            }),
            Err(report) => {
                let errors: Vec<String> = report.errors().map(ToString::to_string).collect();
                let text = errors.join("\n");
                Err(ConfigRefusedError { text }.into())
            }
        }
    }

    /// Builds the routes and layers in a temporary engine that receives no traffic.
    pub(super) fn dry_run(&self, document: &[u8]) -> Result<(), ApplyError> {
        self.trial_engine(document).map(drop)
    }

    fn trial_engine(&self, document: &[u8]) -> Result<Engine, ApplyError> {
        run_blocking(|| {
            let trial_engine = self.engine.for_trial();
            trial_engine
                .apply(Self::validate(document)?.config)
                .map_err(refusal)?;
            Ok(trial_engine)
        })
    }

    pub(super) async fn run_specs(
        &self,
        document: &[u8],
        specs: &[(String, TestSpec)],
    ) -> Result<(), ApplyError> {
        let server = serve_on_loopback(self.trial_engine(document)?)?;
        Ok(specs::run(specs, server.local_addr()).await?)
    }

    pub(super) async fn try_request(
        &self,
        document: &[u8],
        request: &SpecRequest,
    ) -> Result<TrialOutcome, ApplyError> {
        let engine = self.trial_engine(document)?;
        let sampler = engine.statistics().sampler().clone();
        // Every call counts as slow, so the sample has the successful ones too.
        sampler.enable(SampleOptions {
            detail: SampleDetail::Trial,
            slow_threshold: Duration::ZERO,
        });
        let server = serve_on_loopback(engine)?;
        let mut outcome =
            trial::send(request, server.local_addr(), trial::MAX_SHOWN_BODY_BYTES).await;
        outcome.add_sample(&sampler).await;
        Ok(outcome)
    }

    /// Applies the configuration. `on_ready` is called after the last step that can fail, and before the first request reaches
    /// the new configuration.
    pub(super) fn apply(
        &self,
        validated: ValidatedConfig,
        on_ready: impl FnOnce(),
    ) -> Result<AppliedConfig, ApplyError> {
        let applied = self.engine.apply_with(validated.config, on_ready);
        applied.map_err(refusal)?;
        self.revoker.reconfigure(&self.engine);
        let rendered_digest = validated.digest;
        *self.digest.lock() = Some(rendered_digest);
        Ok(AppliedConfig { rendered_digest })
    }

    pub(super) fn restart(&self) -> Result<AppliedConfig, ApplyError> {
        let serving = self.engine.config().zip(self.rendered_digest());
        let (config, digest) = serving.ok_or(ApplyError::NoConfiguration)?;
        self.apply(ValidatedConfig { config, digest }, || ())
    }

    /// Unloads the configuration and closes its extra ports. In-flight requests still finish under it.
    pub(super) fn deactivate(&self) {
        if let Err(error) = Self::validate(EMPTY_CONFIG).and_then(|empty| self.apply(empty, || ()))
        {
            tracing::error!(target: "gateway", %error, "the embedded gateway keeps its ports");
        }
        *self.digest.lock() = None;
    }

    pub(super) fn rendered_digest(&self) -> Option<[u8; 32]> {
        *self.digest.lock()
    }

    /// Stops the engine. Call this after the public port has closed.
    pub(super) async fn stop(&self) {
        self.engine.close().await;
        self.revoker.close();
    }
}

fn serve_on_loopback(engine: Engine) -> Result<Server, ApplyError> {
    let listener = std::net::TcpListener::bind(("127.0.0.1", 0));
    let server = listener.and_then(|listener| Server::from_listener(listener, engine));
    server.map_err(ApplyError::io("opening a port for the trial gateway"))
}

fn refusal(error: krakend_gateway::ApplyError) -> ApplyError {
    let text = error.to_string();
    ConfigRefusedError { text }.into()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_engine_writes_where_the_output_of_a_krakend_goes() {
        assert_eq!(
            krakend_gateway::LOG_TARGET,
            krakend_log::GATEWAY_OUTPUT_TARGET
        );
    }
}
