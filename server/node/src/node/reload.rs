//! SIGHUP: what a node has read from files, it reads anew. No request is lost by it.

use std::sync::Arc;

use tokio::signal::unix::Signal;
use tokio::sync::watch;

use crate::applier::OrderApplier;
use crate::local_config::LocalConfigFile;
use crate::notify::SystemdNotifier;
use crate::runtime::GatewayRuntime;

/// What there is to read anew.
pub(super) struct SighupHandler {
    pub(super) local: Option<Arc<LocalConfigFile>>,
    pub(super) notifier: Arc<SystemdNotifier>,
    pub(super) runtime: Arc<dyn GatewayRuntime>,
    pub(super) applier: Arc<OrderApplier>,
    /// The next session with a manager begins, with the certificate as it is on disk.
    pub(super) reconnect: watch::Sender<()>,
    pub(super) has_managers: bool,
}

impl SighupHandler {
    /// Reads with each signal, until it is dropped.
    pub(super) async fn run(self, mut hangups: Signal) {
        while hangups.recv().await.is_some() {
            self.notifier.reloading();
            tracing::info!("SIGHUP: reloading certificates and the local configuration");
            self.reconnect.send_replace(());
            match &self.local {
                // What a fleet publishes is newer than what the machine came with.
                Some(file) if self.applier.may_serve_local(self.has_managers) => {
                    file.reload(self.runtime.as_ref()).await
                }
                _ => reload_certificates(self.runtime.as_ref()).await,
            }
            self.notifier.ready();
        }
    }
}

pub(crate) async fn reload_certificates(runtime: &dyn GatewayRuntime) {
    if let Err(error) = runtime.reload_certificates().await {
        tracing::error!("the gateway keeps its previous certificates: {error}");
    }
}
