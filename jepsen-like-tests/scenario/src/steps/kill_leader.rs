//! Step 5: the leader is killed. Another manager takes over, traffic is unaffected, and a third version is published.

use std::time::Instant;

use anyhow::Result;
use serde::Serialize;

use super::STEP_TIMEOUT;
use super::publish_first::publish_next;
use crate::scenario_cluster::ScenarioCluster;
use crate::wait::{PollResult, ms_since, until};

/// The measurements of the leader failover.
#[derive(Debug, Serialize)]
pub struct LeaderFailoverReport {
    pub killed: String,
    pub new_leader: String,
    /// The time from the kill until a surviving manager reported a new leader.
    pub election_ms: u64,
    pub version: u64,
    /// The time from the kill until the new version was committed.
    pub published_ms: u64,
    /// The time from publication until every node acknowledged and served the version.
    pub served_ms: u64,
    pub failed: u64,
}

/// Kills the leader, publishes version 3, and restarts the killed manager.
///
/// # Errors
/// No new leader is elected, a request fails, the version is not accepted, or the manager does not catch up.
pub async fn run(cluster: &mut ScenarioCluster) -> Result<LeaderFailoverReport> {
    let failed_before = cluster.ledger.failed_requests();
    let leader = cluster.wait_for_leader(None, STEP_TIMEOUT).await?;
    let killed = cluster.managers[leader].name.clone();
    let killed_at = Instant::now();
    cluster.managers[leader].kill().await?;
    let next = cluster.wait_for_leader(Some(&killed), STEP_TIMEOUT).await?;
    let election_ms = ms_since(killed_at);
    let version = publish_next(cluster).await?;
    let published_ms = ms_since(killed_at);
    let published = Instant::now();
    cluster.wait_until_all_serve(version, STEP_TIMEOUT).await?;
    let served_ms = ms_since(published);
    cluster.managers[leader].start()?;
    wait_until_caught_up(cluster, leader).await?;
    cluster.expect_no_failures_since(failed_before)?;
    Ok(LeaderFailoverReport {
        killed,
        new_leader: cluster.managers[next].name.clone(),
        election_ms,
        version,
        published_ms,
        served_ms,
        failed: 0,
    })
}

async fn wait_until_caught_up(cluster: &ScenarioCluster, index: usize) -> Result<()> {
    let manager = &cluster.managers[index];
    let target_index = cluster.api.get("/v1/status").await?["applied_index"]
        .as_u64()
        .unwrap_or(u64::MAX);
    until(
        &format!("{} has caught up to index {target_index}", manager.name),
        STEP_TIMEOUT,
        || async {
            let status = cluster
                .api
                .get_from(manager.http, "/v1/status?consistency=stale")
                .await?;
            let applied = status["applied_index"].as_u64().unwrap_or_default();
            Ok(PollResult::ready_if(
                applied >= target_index,
                format!("index {applied}"),
            ))
        },
    )
    .await
}
