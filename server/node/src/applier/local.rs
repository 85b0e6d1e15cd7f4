//! Serves the node's local configuration file until its fleet has a version.

use std::time::Duration;

use krakend_document::{for_each_namespace, is_fleet_wide};

use super::OrderApplier;
use crate::runtime::ApplyError;

impl OrderApplier {
    /// Whether the local configuration file may be served. In a fleet it must not replace a stored version that lacks a secret or
    /// a file, because the local file has none of the protections that were published since.
    pub fn may_serve_local(&self, has_managers: bool) -> bool {
        let last_good = self.state.lock().last_good;
        let is_stored = || {
            last_good.is_some_and(|it| self.store.document(&it.digest, &it.body_sha256).is_some())
        };
        self.applied().is_none() && !(has_managers && is_stored())
    }

    /// Whether `document` has tokens, API keys or shared limits, and this node has never received its fleet's access list.
    pub fn lacks_access_list_for(&self, document: &[u8]) -> bool {
        let mut needs_fleet = false;
        for_each_namespace(
            &serde_json::from_slice(document).unwrap_or_default(),
            &mut |name, _| {
                needs_fleet |= name == "auth/validator" || is_fleet_wide(name);
            },
        );
        needs_fleet && !self.access.has_list()
    }

    /// # Errors
    /// The gateway rejects the document, or would ignore its API keys or shared limits.
    pub async fn serve_local_in_fleet(&self, document: &[u8]) -> Result<(), ApplyError> {
        self.require_local_enforcement(document).await?;
        self.runtime.apply(document).await.map(drop)
    }

    /// Waits until a manager reports that the fleet has no version, then serves `document` unless a version has arrived
    /// meanwhile. After `timeout` it is served without such a report.
    ///
    /// # Errors
    /// Fails if the gateway rejects the document.
    pub async fn serve_once_fleet_is_empty(
        &self,
        document: &[u8],
        timeout: Duration,
    ) -> Result<(), ApplyError> {
        let mut is_empty = self.fleet_is_empty.subscribe();
        let _ = tokio::time::timeout(timeout, is_empty.wait_for(|it| *it)).await;
        let _guard = self.change_lock.lock().await;
        if self.served.lock().is_none() {
            self.serve_local_in_fleet(document).await?;
            tracing::info!("the fleet has no version yet: serving the local configuration");
        }
        Ok(())
    }
}
