//! SIGHUP: what a node has read from files, it reads anew. No request is lost by it.

use std::sync::Arc;

use tokio::signal::unix::Signal;
use tokio::sync::watch;

use crate::applier::Applier;
use crate::local_config::LocalFile;
use crate::notify::Notifier;
use crate::runtime::Runtime;

/// What there is to read anew.
pub(super) struct Reload {
    pub(super) local: Option<Arc<LocalFile>>,
    pub(super) notifier: Arc<Notifier>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) applier: Arc<Applier>,
    /// The next session with a manager begins, with the certificate as it is on disk.
    pub(super) session: watch::Sender<()>,
    pub(super) has_managers: bool,
}

impl Reload {
    /// Reads with each signal, until it is dropped.
    pub(super) async fn run(self, mut hangups: Signal) {
        while hangups.recv().await.is_some() {
            self.notifier.reloading();
            tracing::info!("SIGHUP: reloading certificates and the local configuration");
            self.session.send_replace(());
            match &self.local {
                // What a fleet publishes is newer than what the machine came with.
                Some(file) if self.applier.may_serve_local(self.has_managers) => {
                    file.reload(self.runtime.as_ref()).await
                }
                _ => renew_certificates(self.runtime.as_ref()).await,
            }
            self.notifier.ready();
        }
    }
}

pub(crate) async fn renew_certificates(runtime: &dyn Runtime) {
    if let Err(error) = runtime.renew_certificates().await {
        tracing::error!("the gateway keeps its previous certificates: {error}");
    }
}
