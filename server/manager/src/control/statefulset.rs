//! Explains why a group does not form under a StatefulSet's default settings.

use std::{convert::Infallible, time::Duration};

use krakend_raft::GroupHandle;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// When running in a pod, names the Kubernetes settings without which the managers wait for each other forever.
pub fn forming_advice() -> Option<&'static str> {
    std::env::var_os("KUBERNETES_SERVICE_HOST").map(|_| {
        "no manager is ready before all have found each other, so their StatefulSet needs `podManagementPolicy: Parallel`, and its headless Service `publishNotReadyAddresses: true`"
    })
}

pub(super) async fn warn_while_forming(group: &GroupHandle) -> Infallible {
    loop {
        tokio::time::sleep(WARNING_INTERVAL).await;
        if let Some(advice) = forming_advice().filter(|_| group.group_id().is_none()) {
            tracing::warn!("the group has not formed: {advice}");
        }
    }
}
