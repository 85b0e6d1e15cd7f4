//! Handles SIGHUP by reloading certificates and the local configuration, without losing requests.

use std::sync::Arc;

use tokio::signal::unix::Signal;
use tokio::sync::watch;

use crate::applier::OrderApplier;
use crate::local_config::LocalConfigFile;
use crate::notify::SystemdNotifier;
use crate::runtime::GatewayRuntime;

/// Holds the components that SIGHUP reloads.
pub(super) struct SighupHandler {
    pub(super) local: Option<Arc<LocalConfigFile>>,
    pub(super) notifier: Arc<SystemdNotifier>,
    pub(super) runtime: Arc<dyn GatewayRuntime>,
    pub(super) applier: Arc<OrderApplier>,
    /// Triggers a new session with the manager, which uses the certificate currently on disk.
    pub(super) reconnect: watch::Sender<()>,
    pub(super) has_managers: bool,
}

impl SighupHandler {
    /// Reloads on every SIGHUP, until the future is dropped.
    pub(super) async fn run(self, mut hangups: Signal) {
        while hangups.recv().await.is_some() {
            self.notifier.reloading();
            tracing::info!("SIGHUP: reloading certificates and the local configuration");
            self.reconnect.send_replace(());
            match &self.local {
                // A version published for the fleet takes precedence over the local file.
                Some(file) if self.applier.may_serve_local(self.has_managers) => {
                    let applier = self.has_managers.then_some(self.applier.as_ref());
                    file.reload(self.runtime.as_ref(), applier).await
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
