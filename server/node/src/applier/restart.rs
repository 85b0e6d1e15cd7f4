//! Restarts the gateway on the version that it already serves.

use krakend_domain::Digest;

use super::{ApplyInProgressGuard, OrderApplier, OrderError, ServedVersion};
use crate::orders::{DesiredVersion, NodeOrder};
use crate::runtime::{AppliedConfig, ApplyError};

impl OrderApplier {
    pub(super) async fn restart_for(
        &self,
        order: &NodeOrder,
        version: &DesiredVersion,
    ) -> Result<(), OrderError> {
        let _guard = ApplyInProgressGuard::begin(&self.work_seq);
        match self.restart().await {
            Ok(applied) => {
                tracing::info!("a rollout restarted the gateway");
                self.state.lock().restarted = Some(order.restart_id());
                self.save_last_good(order, version, Digest(applied.rendered_digest))?;
            }
            Err(error @ ApplyError::Stopping) => return Err(OrderError::Gateway(error)),
            Err(error) => self.refuse(order, version, format!("the restart failed: {error}")),
        }
        Ok(())
    }

    /// Restarts the gateway on the served version, with the current variables and secrets.
    ///
    /// # Errors
    /// If the restart fails, the previous gateway keeps serving.
    pub async fn restart(&self) -> Result<AppliedConfig, ApplyError> {
        let _guard = self.change_lock.lock().await;
        let served = self.served.lock().clone();
        let Some((
            good,
            ServedVersion {
                published,
                resolved: previous,
            },
        )) = self.applied().zip(served)
        else {
            return self.runtime.restart().await;
        };
        // Rewrite the stored document: it may have been edited, and the next boot starts from it.
        if let Err(error) = self.store.set_document(&good.digest, &published) {
            tracing::error!("cannot rewrite the stored configuration: {error}");
        }
        let resolved = self.bundles.resolved_version(&published)?;
        if resolved.document() == previous.document() {
            return self.runtime.restart().await;
        }
        let applied = self.runtime.apply(resolved.document()).await?;
        *self.served.lock() = Some(ServedVersion {
            published,
            resolved,
        });
        Ok(applied)
    }
}
