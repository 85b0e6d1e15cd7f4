//! Tests that a killed leader is replaced immediately, every time. The managers use the long multi-site timeouts (`timers: wan`),
//! so that an election after a timeout cannot be mistaken for a fast takeover.

use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use serde_json::json;

use crate::group::ManagerGroup;

const KILLS: usize = 6;

pub fn fast_takeover_count(group: &ManagerGroup) -> usize {
    let logs = group.managers.iter().map(|manager| {
        let log = std::fs::read_to_string(manager.log_path()).unwrap_or_default();
        log.matches("taking over without waiting").count()
    });
    logs.sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_killed_is_succeeded_without_an_election_timeout_every_time() -> Result<()>
{
    let mut group = ManagerGroup::start_with_settings(3, "timers: wan\n").await?;
    for kill in 1..=KILLS {
        let leader = group.wait_until_converged().await?;
        let before = fast_takeover_count(&group);
        group.kill(leader).await?;
        let other = (leader + 1) % 3;
        let body = json!({ "name": format!("after-kill-{kill}"), "role": "viewer" });
        let write = HttpRequest::json("POST", "/v1/tokens", &body)
            .header("idempotency-key", format!("kill-{kill}"))
            .header("x-request-timeout-ms", "30000");
        group.request(other, write).await?.ok()?;
        ensure!(
            fast_takeover_count(&group) > before,
            "kill {kill}: nobody took over from manager {leader} without waiting"
        );
        group.restart(leader)?;
    }
    Ok(())
}
