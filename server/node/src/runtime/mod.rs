//! The gateway on a node: two engines behind one public port, of which one serves.
//!
//! * [`krakend`]: a real KrakenD process behind the node's front door. A new
//!   configuration is a second process; requests switch over, the first drains.
//! * [`embedded`]: the engine in this process; routes swap atomically.
//!
//! Knows nothing about managers, sessions or fleets.

mod contract;
mod embedded;
mod host;
mod krakend;
mod limits;
mod needs;
mod options;
mod overrides;
pub(crate) mod process;
mod public;
mod specs;
mod switch;

use std::sync::Arc;

pub use contract::{Applied, ApplyError, EngineKind, Refusal, Runtime, RuntimeKind};
pub use krakend::Compared;
pub(crate) use krakend::{Binary, kill_gateways};
pub use limits::LimitSettings;
pub use options::{Moves, RuntimeChoice, RuntimeOptions, StartError};
pub use overrides::{OverrideError, Overrides};

/// Starts a runtime on its public port. Until the first `apply` it answers 503.
///
/// # Errors
/// The port is taken, the working directory unusable, or a KrakenD asked for
/// by name cannot be run.
pub async fn start(options: RuntimeOptions) -> Result<Arc<dyn Runtime>, StartError> {
    for (variable, value) in options.overrides.shown() {
        tracing::info!(target: "gateway", "{variable}={value} overrides the configuration");
    }
    if std::env::var("KRAKEND_HOST").is_ok_and(|it| it.contains("://")) {
        tracing::warn!(target: "gateway", "KRAKEND_HOST is ignored: write the default backend into the configuration's \"host\"");
    }
    let binary = match &options.kind {
        RuntimeChoice::Auto if options.chosen == Some(EngineKind::Embedded) => None,
        kind => Binary::choose(kind, options.krakend_path.as_deref()).await?,
    };
    let runtime: Arc<dyn Runtime> = Arc::new(host::Host::start(options, binary)?);
    let gateway = match runtime.kind() {
        RuntimeKind::Krakend { version } => format!("KrakenD {version}"),
        RuntimeKind::Embedded => "the embedded gateway".into(),
    };
    tracing::info!(target: "gateway", "{gateway} listens on {}", runtime.local_addr());
    Ok(runtime)
}
