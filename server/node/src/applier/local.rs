//! The node's own file, which it serves until its fleet has a version.

use super::Applier;
use crate::runtime::ApplyError;

impl Applier {
    /// Whether the store holds a version, which may still lack a secret or a file. The node's own file must not stand in for it,
    /// because it lacks every protection that was published since.
    pub fn has_stored_version(&self) -> bool {
        let last_good = self.standing().last_good;
        last_good.is_some_and(|it| self.store.document(&it.digest, &it.body_sha256).is_some())
    }

    /// Waits until a manager says that the fleet has no version, then serves `document` unless a version has come meanwhile.
    ///
    /// # Errors
    /// The gateway refuses the document.
    pub async fn serve_once_fleet_is_empty(&self, document: &[u8]) -> Result<(), ApplyError> {
        // The sender lives as long as `self`.
        let _ = self.fleet_is_empty.subscribe().wait_for(|it| *it).await;
        let _alone = self.changing.lock().await;
        if self.served().is_none() {
            self.runtime.apply(document).await?;
            tracing::info!("the fleet has no version yet: serving the local configuration");
        }
        Ok(())
    }
}
