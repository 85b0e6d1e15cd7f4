//! The node's own file, which it serves until its fleet has a version.

use super::OrderApplier;
use crate::runtime::ApplyError;

impl OrderApplier {
    /// Whether the node's own file may be served. In a fleet it must not stand in for a stored version that lacks a secret or a
    /// file, because it has none of the protections that were published since.
    pub fn may_serve_local(&self, has_managers: bool) -> bool {
        let last_good = self.state().last_good;
        let is_stored = || {
            last_good.is_some_and(|it| self.store.document(&it.digest, &it.body_sha256).is_some())
        };
        self.applied().is_none() && !(has_managers && is_stored())
    }

    /// Waits until a manager says that the fleet has no version, then serves `document` unless a version has come meanwhile.
    ///
    /// # Errors
    /// The gateway refuses the document.
    pub async fn serve_once_fleet_is_empty(&self, document: &[u8]) -> Result<(), ApplyError> {
        // The sender lives as long as `self`.
        let _ = self.fleet_is_empty.subscribe().wait_for(|it| *it).await;
        let _guard = self.change_lock.lock().await;
        if self.served().is_none() {
            self.runtime.apply(document).await?;
            tracing::info!("the fleet has no version yet: serving the local configuration");
        }
        Ok(())
    }
}
