//! Serves the node's local configuration file until its fleet has a version.

use super::OrderApplier;
use crate::runtime::ApplyError;

impl OrderApplier {
    /// Whether the local configuration file may be served. In a fleet it must not replace a stored version that lacks a secret or
    /// a file, because the local file has none of the protections that were published since.
    pub fn may_serve_local(&self, has_managers: bool) -> bool {
        let last_good = self.state().last_good;
        let is_stored = || {
            last_good.is_some_and(|it| self.store.document(&it.digest, &it.body_sha256).is_some())
        };
        self.applied().is_none() && !(has_managers && is_stored())
    }

    /// Waits until a manager reports that the fleet has no version, then serves `document` unless a version has arrived
    /// meanwhile.
    ///
    /// # Errors
    /// Fails if the gateway rejects the document.
    pub async fn serve_once_fleet_is_empty(&self, document: &[u8]) -> Result<(), ApplyError> {
        // This cannot fail, because the sender lives as long as `self`.
        let _ = self.fleet_is_empty.subscribe().wait_for(|it| *it).await;
        let _guard = self.change_lock.lock().await;
        if self.served().is_none() {
            self.runtime.apply(document).await?;
            tracing::info!("the fleet has no version yet: serving the local configuration");
        }
        Ok(())
    }
}
