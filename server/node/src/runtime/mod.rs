//! The gateway on a node: two engines behind one public port, of which one is active.
//!
//! * [`krakend`]: a real KrakenD process behind the node's front proxy.
//! * [`embedded`]: the engine in this process, which swaps its routes atomically.
//!
//! For KrakenD, a new configuration starts a second process; requests switch over to it while the first one drains. This module
//! is independent of managers, sessions and fleets.

mod embedded;
mod host;
mod interface;
mod krakend;
mod limits;
mod options;
mod overrides;
mod preflight;
pub(crate) mod process;
mod public_port;
mod specs;
mod switch;
mod trial;

use std::sync::Arc;

pub use interface::{
    ActiveEngine, AppliedConfig, ApplyError, CompareError, ConfigRefusedError, EngineKind,
    GatewayRuntime, ReverseRenderError,
};
pub use krakend::ComparisonResult;
pub(crate) use krakend::{KrakendBinary, kill_gateways};
pub use limits::LimitSettings;
pub use options::{EngineSelection, RebindPolicy, RuntimeOptions, RuntimeStartError};
pub use overrides::{ConfigOverrides, OverrideError};
pub use trial::TrialOutcome;

/// Starts a runtime on its public port. Until the first `apply` it responds with 503.
///
/// # Errors
/// The port is in use, the working directory is unusable, or an explicitly selected KrakenD cannot be run.
pub async fn start(options: RuntimeOptions) -> Result<Arc<dyn GatewayRuntime>, RuntimeStartError> {
    for (variable, value) in options.overrides.redacted() {
        tracing::info!(target: "gateway", "{variable}={value} overrides the configuration");
    }
    if std::env::var("KRAKEND_HOST").is_ok_and(|it| it.contains("://")) {
        tracing::warn!(target: "gateway", "KRAKEND_HOST is ignored: write the default backend into the configuration's \"host\"");
    }
    let binary = match &options.kind {
        EngineSelection::Auto if options.preferred_engine == Some(EngineKind::Embedded) => None,
        kind => KrakendBinary::choose(kind, options.krakend_path.as_deref()).await?,
    };
    let runtime: Arc<dyn GatewayRuntime> = Arc::new(host::EngineHost::start(options, binary)?);
    let gateway = match runtime.kind() {
        ActiveEngine::Krakend { version } => format!("KrakenD {version}"),
        ActiveEngine::Embedded => "the embedded gateway".into(),
    };
    tracing::info!(target: "gateway", "{gateway} listens on {}", runtime.local_addr());
    Ok(runtime)
}
