//! Publishes the versions that the nodes serve in the workloads `rollout` and `access`.

use anyhow::Result;
use serde_json::json;

use super::{GATEWAY_FLEET, TestFleet, access, setup::send_until_accepted};
use crate::http::HttpRequest;
use crate::tokens;

impl TestFleet {
    pub(super) fn publish_request(&self, number: u64, parent: Option<&str>) -> HttpRequest {
        let document = json!({"version": 3, "name": format!("number {number}"), "endpoints": access::endpoints(&self.dir)});
        let path = format!("/v1/fleets/{GATEWAY_FLEET}/versions");
        let request = HttpRequest::json("POST", path, &document);
        match parent {
            Some(digest) => request.header("if-match", format!("\"{digest}\"")),
            None => request.header("if-none-match", "*"),
        }
    }

    /// # Errors
    /// The group does not accept the version.
    pub async fn publish_first_version(&self) -> Result<()> {
        tokens::write_key_set(&self.dir)?;
        let request = self.publish_request(0, None);
        let request = request.header("idempotency-key", "the first version");
        send_until_accepted(&self.clients, request, "a version is published")
            .await
            .map(drop)
    }
}
