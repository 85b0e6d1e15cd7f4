//! Prepares the managers for nodes: installs a licence and creates a join token.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::json;

use super::{REQUEST_TIMEOUT, SETUP_TIMEOUT};
use crate::http::HttpRequest;
use crate::robustness::FaultRunOptions;
use crate::robustness::workload::{ClientContext, WorkloadClient};
use crate::wait;

/// Issues a licence with the manager binary, and installs it.
///
/// # Errors
/// The licence is not accepted.
pub async fn install_license(
    options: &FaultRunOptions,
    clients: &ClientContext,
    secret: &Path,
    seats: u64,
) -> Result<()> {
    let issued = tokio::process::Command::new(&options.program)
        .args([
            "license",
            "issue",
            "--subscriber",
            "Jepsen",
            "--secret-file",
        ])
        .arg(secret)
        .args(["--max-nodes", &seats.to_string()])
        .output()
        .await
        .context("run `license issue`")?;
    let token = String::from_utf8_lossy(&issued.stdout).trim().to_owned();
    let request = HttpRequest::json("PUT", "/v1/license", &json!({ "token": token }));
    send_until_accepted(clients, request, "the licence is installed")
        .await
        .map(drop)
}

/// Creates a join token that all nodes share.
///
/// # Errors
/// The request is not accepted in time.
pub async fn create_join_token(clients: &ClientContext, fleet: &str) -> Result<String> {
    let body = json!({"fleet": fleet, "ttl_s": 86_400, "max_uses": 1_000});
    let request = HttpRequest::json("POST", "/v1/join-tokens", &body);
    let response = send_until_accepted(clients, request, "a join token is made").await?;
    let token = response["token"]
        .as_str()
        .context("no token in the answer")?;
    Ok(token.to_owned())
}

pub(super) async fn send_until_accepted(
    clients: &ClientContext,
    request: HttpRequest,
    description: &str,
) -> Result<serde_json::Value> {
    let client: WorkloadClient = clients.new_client();
    wait::until(description, SETUP_TIMEOUT, async || {
        let reply = client
            .context
            .send(0, request.clone(), REQUEST_TIMEOUT)
            .await;
        Ok(match reply.json() {
            Some(json) => wait::PollResult::Ready(json),
            None => wait::PollResult::Pending(format!("{:?}", reply.outcome())),
        })
    })
    .await
}
