//! Step 6: one node gets SIGTERM under traffic, and another gets SIGKILL. Both rejoin with their previous ids.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde::Serialize;

use super::STEP_TIMEOUT;
use crate::ledger::now_ms;
use crate::scenario_cluster::ScenarioCluster;
use crate::wait::{PollResult, ms_since, until};

/// The number of slow requests in flight when the node gets SIGTERM.
const IN_FLIGHT_REQUESTS: usize = 8;

/// The measurements of stopping one node and killing another.
#[derive(Debug, Serialize)]
pub struct NodeOutageReport {
    /// The number of slow requests in flight at SIGTERM, all of which completed with 200.
    pub in_flight_answered: usize,
    /// The time from SIGTERM until the group reported `removed`.
    pub removed_ms: u64,
    /// The time from SIGTERM until the process exited.
    pub stopped_ms: u64,
    /// The time from SIGKILL until the group reported `unreachable`.
    pub unreachable_ms: u64,
    /// The time from SIGKILL until the group reported `down`.
    pub down_ms: u64,
    /// The time from restarting the killed node until it was active under its old id and served requests.
    pub back_ms: u64,
    /// The number of connections that the stopping node refused. No request was sent on them.
    pub refused_connects: u64,
    pub failed: u64,
}

/// Stops the second to last node, kills the last, and restarts both.
///
/// # Errors
/// A request fails, a node does not go through the expected states, or its id changes.
pub async fn run(cluster: &mut ScenarioCluster) -> Result<NodeOutageReport> {
    let failed_before = cluster.ledger.failed_requests();
    let (stopped, killed) = (cluster.nodes.len() - 2, cluster.nodes.len() - 1);
    let refused_before = cluster.ledger.refused_connects();
    let (in_flight_answered, removed_ms, stopped_ms) = stop_gracefully(cluster, stopped).await?;
    cluster.expect_no_failures_since(failed_before)?;
    let refused_connects = cluster.ledger.refused_connects() - refused_before;

    cluster.traffic.remove(killed).await;
    let killed_at = Instant::now();
    cluster.nodes[killed].killed_at_ms = Some(now_ms());
    cluster.nodes[killed].process()?.kill().await?;
    cluster
        .wait_for_node_state(killed, "unreachable", STEP_TIMEOUT)
        .await?;
    let unreachable_ms = ms_since(killed_at);
    cluster
        .wait_for_node_state(killed, "down", STEP_TIMEOUT)
        .await?;
    let down_ms = ms_since(killed_at);

    let restart = Instant::now();
    restart_node(cluster, killed).await?;
    let back_ms = ms_since(restart);
    restart_node(cluster, stopped).await?;
    cluster.expect_no_failures_since(failed_before)?;
    Ok(NodeOutageReport {
        in_flight_answered,
        removed_ms,
        stopped_ms,
        unreachable_ms,
        down_ms,
        back_ms,
        refused_connects,
        failed: 0,
    })
}

/// Sends SIGTERM to a node while slow requests are in flight.
async fn stop_gracefully(cluster: &mut ScenarioCluster, index: usize) -> Result<(usize, u64, u64)> {
    let target = cluster.nodes[index].target.clone();
    let burst = cluster.traffic.slow_burst(&target, IN_FLIGHT_REQUESTS);
    until(
        "the slow requests have reached the backend",
        Duration::from_secs(10),
        || async {
            let in_flight = cluster.backend.slow_in_flight();
            Ok(PollResult::ready_if(
                in_flight >= IN_FLIGHT_REQUESTS,
                format!("{in_flight} of {IN_FLIGHT_REQUESTS}"),
            ))
        },
    )
    .await?;
    cluster.traffic.mark_stopping(index);
    let start = Instant::now();
    cluster.nodes[index].process()?.terminate()?;
    cluster
        .wait_for_node_state(index, "removed", STEP_TIMEOUT)
        .await?;
    let removed_ms = ms_since(start);
    let status = cluster.nodes[index]
        .process()?
        .wait(Duration::from_secs(20))
        .await?;
    let stopped_ms = ms_since(start);
    ensure!(
        status.code() == Some(0),
        "{} ended with {status} after SIGTERM instead of 0",
        target.name
    );
    let succeeded = burst.await?;
    ensure!(
        succeeded == IN_FLIGHT_REQUESTS,
        "{succeeded} of the {IN_FLIGHT_REQUESTS} requests under way at SIGTERM were answered"
    );
    cluster.traffic.remove(index).await;
    Ok((succeeded, removed_ms, stopped_ms))
}

/// Restarts a node, waits until it is active under its old id and serves the newest version, and resumes its traffic.
async fn restart_node(cluster: &mut ScenarioCluster, index: usize) -> Result<()> {
    cluster.nodes[index].start()?;
    cluster
        .wait_for_node_state(index, "active", STEP_TIMEOUT)
        .await?;
    let newest = cluster.digests.len() as u64;
    let target = cluster.nodes[index].target.clone();
    cluster
        .wait_until_serves(&target, newest, STEP_TIMEOUT)
        .await?;
    cluster.traffic.add(target);
    Ok(())
}
