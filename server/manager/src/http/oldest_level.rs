//! Serves nothing from a state below the oldest supported feature level. A leader of this release
//! raises it at once, so only a group with a leader of the previous release, or with none, stays there.

use std::time::Duration;

use axum::http::StatusCode;
use krakend_domain::{ClusterState, OLDEST_LEVEL, WatchTopic};

use super::{ApiContext, problem::ApiError};

/// Long enough for an election and the raise.
const RAISE_TIMEOUT: Duration = Duration::from_secs(5);
/// The paths with which an operator examines such a group, saves it, and raises it.
const EXEMPT_PATHS: [&str; 6] = [
    "/metrics",
    "/v1/feature-level",
    "/v1/managers",
    "/v1/session",
    "/v1/snapshot",
    "/v1/status",
];

pub fn advice() -> String {
    format!(
        "this release needs feature level {OLDEST_LEVEL}, and the group is below it: run `feature-level raise`, or start the other managers if it has no leader"
    )
}

impl ApiContext {
    pub async fn oldest_level_reached(&self) {
        let mut changes = self.watch.receiver(WatchTopic::Managers);
        while self.group.inspect(ClusterState::is_below_oldest_level) {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    pub(super) async fn require_oldest_level(&self, path: &str) -> Result<(), ApiError> {
        if !self.group.inspect(ClusterState::is_below_oldest_level) || EXEMPT_PATHS.contains(&path)
        {
            return Ok(());
        }
        let reached = tokio::time::timeout(RAISE_TIMEOUT, self.oldest_level_reached());
        reached
            .await
            .map_err(|_| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "feature-level", advice()))
    }
}
